package ring

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// Sum returns a hash of the table. It is the sum of the hashes of all slots and ended epochs, so it
// can be updated incrementally. Equal tables have equal sums on every machine, regardless of how
// they were built.
func (t *Table) Sum() uint64 { return t.sum }

// sum returns the hash of the slot at index i of a table.
func (s *Slot) sum(i int) uint64 {
	return sumOf(s.Replicas, 'S', uint64(i), uint64(s.Quorum), s.Changed, uint64(s.Since))
}

func (e *Epoch) sum() uint64 {
	sum := sumOf(e.Replicas, 'E', uint64(e.Slot), uint64(e.Quorum), e.From, e.To, uint64(e.Begin), uint64(e.End), e.Closed, uint64(e.ClosedAt))
	if len(e.Targets)+len(e.Others) == 0 { // an epoch without targets must hash as it did in releases that had no targets
		return sum
	}
	return xxhash.Sum64(appendHolders(binary.LittleEndian.AppendUint64(nil, sum), e.Targets, e.Others))
}

func appendHolders(b []byte, targets []Target, others []Store) []byte {
	for _, st := range others {
		b = append(binary.AppendUvarint(b, uint64(st)), 0) // no target has revision 0
	}
	for _, t := range targets {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(t.Store)), t.Revision)
	}
	return b
}

func sumOf(replicas Set, numbers ...uint64) uint64 {
	var room [8 * (MaxReplicas + 10)]byte
	b := room[:0]
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	for i := range replicas.Len() {
		b = binary.LittleEndian.AppendUint64(b, uint64(replicas.At(i)))
	}
	return xxhash.Sum64(b)
}

// sumOfAll computes a table's hash from scratch.
func sumOfAll(slots []Slot, past []Epoch) uint64 {
	var sum uint64
	for i := range slots {
		sum += slots[i].sum(i)
	}
	for i := range past {
		sum += past[i].sum()
	}
	return sum
}
