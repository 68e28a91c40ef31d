package state

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

var errColumns = errors.New("the table's columns differ in length")

// record returns the ring's snapshot record, including its table.
func (r *Ring) record() *clusterpb.Ring {
	rec := proto.CloneOf(r.Spec)
	rec.Table = columnsOf(r.Table)
	return rec
}

// ringHash returns the ring's contribution to State.Hash. The table maintains its own incremental
// hash, because a move changes a few of its thousands of slots twice per second on every node.
func ringHash(r *Ring) uint64 {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:], objectHash(kindRing, r.Spec))
	binary.LittleEndian.PutUint64(b[8:], r.Table.Sum())
	return xxhash.Sum64(b[:])
}

// ringOf decodes a ring from its snapshot record.
func ringOf(rec *clusterpb.Ring) (*Ring, error) {
	table, err := tableOf(rec.GetTable())
	if err != nil {
		return nil, fmt.Errorf("ring %s: %w", Quote(rec.GetName()), err)
	}
	rec.Table = nil
	r := &Ring{Spec: rec, Table: table}
	r.hash = ringHash(r)
	return r, nil
}

// columnsOf encodes a table in columns. Every slot's replica list is padded to the length of the
// longest list.
func columnsOf(t *ring.Table) *clusterpb.Table {
	slots, width := t.Slots(), 0
	for i := range slots {
		width = max(width, t.At(i).Replicas.Len())
	}
	out := &clusterpb.Table{
		Slots: uint32(slots), Width: uint32(width),
		Replicas: make([]uint32, slots*width),
		Quorums:  make([]uint32, slots),
		Changed:  make([]uint64, slots),
		SinceMs:  make([]int64, slots),
	}
	for i := range slots {
		s := t.At(i)
		for k := range s.Replicas.Len() {
			out.Replicas[i*width+k] = uint32(s.Replicas.At(k))
		}
		out.Quorums[i], out.Changed[i], out.SinceMs[i] = uint32(s.Quorum), s.Changed, s.Since
	}
	if t.Ended() > 0 {
		out.Past = make([]*clusterpb.Epoch, 0, t.Ended())
	}
	for e := range t.Past() {
		out.Past = append(out.Past, epochRecord(e))
	}
	return out
}

func epochRecord(e ring.Epoch) *clusterpb.Epoch {
	out := &clusterpb.Epoch{
		Slot: uint32(e.Slot), Quorum: uint32(e.Quorum), From: e.From, To: e.To,
		BeginMs: e.Begin, EndMs: e.End, Closed: e.Closed, ClosedMs: e.ClosedAt,
		Replicas: numbersOf(e.Replicas),
	}
	for _, st := range e.Others {
		out.Others = append(out.Others, uint32(st))
	}
	for _, t := range e.Targets {
		out.Targets = append(out.Targets, &clusterpb.Target{Store: uint32(t.Store), Revision: t.Revision})
	}
	return out
}

// tableOf decodes a table that columnsOf encoded.
func tableOf(c *clusterpb.Table) (*ring.Table, error) {
	n, width := int(c.GetSlots()), int(c.GetWidth())
	if n > ring.MaxSlots || width > ring.MaxReplicas {
		return nil, fmt.Errorf("table too large: %d slots with %d replicas", n, width)
	}
	if len(c.GetReplicas()) != n*width || len(c.GetQuorums()) != n || len(c.GetChanged()) != n || len(c.GetSinceMs()) != n {
		return nil, errColumns
	}
	slots := make([]ring.Slot, n)
	for i := range slots {
		slots[i] = ring.Slot{
			Replicas: setOf(c.GetReplicas()[i*width : (i+1)*width]),
			Quorum:   int(c.GetQuorums()[i]), Changed: c.GetChanged()[i], Since: c.GetSinceMs()[i],
		}
	}
	past := make([]ring.Epoch, 0, len(c.GetPast()))
	for _, e := range c.GetPast() {
		var others []ring.Store
		for _, n := range e.GetOthers() {
			others = append(others, StoreOf(n))
		}
		var targets []ring.Target
		for _, t := range e.GetTargets() {
			targets = append(targets, ring.Target{Store: StoreOf(t.GetStore()), Revision: t.GetRevision()})
		}
		past = append(past, ring.Epoch{
			Slot: int(e.GetSlot()), Replicas: setOf(e.GetReplicas()), Quorum: int(e.GetQuorum()),
			From: e.GetFrom(), To: e.GetTo(), Begin: e.GetBeginMs(), End: e.GetEndMs(),
			Closed: e.GetClosed(), ClosedAt: e.GetClosedMs(), Targets: targets, Others: others,
		})
	}
	return ring.New(slots, past)
}

// setOf makes a set of store numbers and leaves out 0.
func setOf(numbers []uint32) ring.Set {
	var s ring.Set
	for _, n := range numbers {
		s = s.With(StoreOf(n))
	}
	return s
}

// numbersOf lists the store numbers of a set.
func numbersOf(s ring.Set) []uint32 {
	out := make([]uint32, s.Len())
	for i := range out {
		out[i] = uint32(s.At(i))
	}
	return out
}
