// Package seriestable finds a series in a block by its labels with one hash table lookup. The block's own index
// can only intersect the postings of all labels, which takes many times as long. Prometheus'
// tsdb/docs/format/index.md describes the file.
package seriestable

import (
	"errors"
	"hash/maphash"
	"math"
	"unsafe"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/indexfile"
)

// A Table maps label hashes to the series entries of a memory-mapped index file. It is built in steps, so that no
// single write waits for a large block. It is not safe for concurrent use.
type Table struct {
	file   *indexfile.File
	slots  []slot // open addressing with linear probing
	series int
	next   storage.SeriesRef // the first reference that has not been added
	metas  []chunks.Meta     // buffer for the chunks of one series

	// Complete reports whether all series have been added. MinTime and MaxTime then bound the block's samples.
	Complete         bool
	MinTime, MaxTime int64
}

// slot has the second hash of a series' Key, and its reference or 0.
type slot struct {
	hash [2]uint32
	ref  uint32
}

// A Key identifies a series by two randomly seeded hashes of its labels. The first selects the slot, and the second
// is compared, so that a lookup finds a wrong series with a probability below 1e-18.
type Key struct {
	position uint32
	hash     [2]uint32
}

var seeds = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}

// KeyOf returns the key for the result of labels.Labels.Bytes.
func KeyOf(encoded string) Key {
	hash := maphash.String(seeds[1], encoded)
	return Key{uint32(maphash.String(seeds[0], encoded)), [2]uint32{uint32(hash), uint32(hash >> 32)}}
}

// Open returns an empty table for the index file of a block with the given number of series.
func Open(path string, series int) (*Table, error) {
	file, err := indexfile.Open(path, math.MaxInt)
	if err != nil {
		return nil, err
	}
	return &Table{file: file, slots: make([]slot, series+series/4+2), MinTime: math.MaxInt64, MaxTime: math.MinInt64}, nil
}

// Close unmaps the file.
func (t *Table) Close() { t.file.Close() }

// Bytes returns the table's size in the heap.
func (t *Table) Bytes() int64 { return 12*int64(len(t.slots)) + t.file.Bytes() }

// viewString returns a string that is valid while b is unchanged.
func viewString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

func (t *Table) firstSlot(key Key) int { return int(uint64(key.position) * uint64(len(t.slots)) >> 32) }

func (t *Table) nextSlot(i int) int {
	if i+1 == len(t.slots) {
		return 0
	}
	return i + 1
}

// Extend adds up to n more series. The postings must list all series of the block.
func (t *Table) Extend(all index.Postings, n int) error {
	last := t.series + n
	for more := all.Seek(max(t.next, 1)); more; more = all.Next() {
		t.next = all.At()
		if t.series == last {
			return nil
		}
		t.series++
		if t.series == len(t.slots) {
			return errors.New("the index has more series than meta.json")
		}
		encoded, err := t.file.Series(t.next, &t.metas)
		if err != nil {
			return err
		}
		for _, m := range t.metas {
			t.MinTime = min(t.MinTime, m.MinTime)
			t.MaxTime = max(t.MaxTime, m.MaxTime)
		}
		key := KeyOf(viewString(encoded))
		i := t.firstSlot(key)
		for t.slots[i].ref != 0 {
			i = t.nextSlot(i)
		}
		t.slots[i] = slot{key.hash, uint32(t.next)}
	}
	t.Complete = all.Err() == nil
	return all.Err()
}

// Chunks returns the chunks of a series that overlap [mint, maxt], and reuses buf. The table must be complete.
func (t *Table) Chunks(buf []chunks.ChunkRef, key Key, mint, maxt int64) ([]chunks.ChunkRef, error) {
	for i := t.firstSlot(key); t.slots[i].ref != 0; i = t.nextSlot(i) {
		if t.slots[i].hash == key.hash {
			return t.appendChunks(buf[:0], storage.SeriesRef(t.slots[i].ref), mint, maxt)
		}
	}
	return buf[:0], nil
}

func (t *Table) appendChunks(found []chunks.ChunkRef, series storage.SeriesRef, mint, maxt int64) ([]chunks.ChunkRef, error) {
	if err := t.file.Chunks(series, &t.metas); err != nil {
		return nil, err
	}
	for _, m := range t.metas {
		if m.OverlapsClosedInterval(mint, maxt) {
			found = append(found, m.Ref)
		}
	}
	return found, nil
}
