package adopted

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// addedSpace is free disk space that a block needs which is written here.
const addedSpace = 128 << 20

// AddBlock adds a block to a sealed store. write writes its files into an empty directory, but for
// meta.json, of which it returns what it knows. Without samples there is no block.
//
// Reads find the block at once. The seal on the disk names it after the next Fetched: after a crash
// before that, Open removes it.
func (s *Stores) AddBlock(store StoreID, key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	id := ulid.Make()
	dir := filepath.Join(s.Path(store, key), id.String())
	if err := s.addBlock(store, key, dir, id, write); err != nil {
		return fmt.Errorf("add a block to %s of store %s: %w", key, store, err)
	}
	return nil
}

func (s *Stores) addBlock(store StoreID, key tsdb.Key, dir string, id ulid.ULID, write func(dir string) (promtsdb.BlockMeta, error)) (err error) {
	if s.Sealed(store) == nil {
		return tsdb.ErrNotReady
	}
	part := dir + partSuffix
	defer func() { err = errors.Join(err, os.RemoveAll(part)) }()
	if err := durable.MakeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := s.CheckSpace(); err != nil {
		return err
	}
	meta, err := blockdir.Write(part, id, write)
	if err != nil || meta.Stats.NumSamples == 0 {
		return err
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	if err := errors.Join(durable.Sync(part), os.Rename(part, dir), durable.Sync(filepath.Dir(dir))); err != nil {
		return err
	}
	b := blockdir.Block{BlockMeta: meta, Dir: dir}
	s.mu.Lock()
	defer s.mu.Unlock()
	of := s.stores[store]
	if of == nil || of.seal == nil || s.closed {
		return errors.Join(tsdb.ErrNotReady, os.RemoveAll(dir))
	}
	of.put(key, b)
	next := of.seal.clone()
	t := next.entry(key)
	t.Blocks = append(slices.Clip(t.Blocks), SealedBlock{ULID: b.ULID, Mint: b.MinTime, Maxt: b.MaxTime})
	of.seal = next
	return nil
}

// CheckSpace says why no block may be added now.
func (s *Stores) CheckSpace() error { return s.cfg.CheckSpace(s.cfg.Dir, s.cfg.MinFree+addedSpace) }

// Fetched notes that the samples of a time are here that a lost store had, except for the gaps of
// some keys. The other keys' earlier gaps in that time end. A repeated fetch adds no gap.
// unreadable is what Unreadable returned before the fetch, which has replaced these blocks.
func (s *Stores) Fetched(id StoreID, time tsdb.Interval, gaps map[tsdb.Key]tsdb.Interval, unreadable ...ulid.ULID) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	now := s.Sealed(id)
	if now == nil {
		return fmt.Errorf("store %s: %w", id, tsdb.ErrNotReady)
	}
	next := now.clone()
	next.Fetching = tsdb.SubtractGap(next.Fetching, time)
	for i := range next.Tenants {
		t := &next.Tenants[i]
		if _, open := gaps[t.key()]; !open {
			t.Gaps = tsdb.SubtractGap(t.Gaps, time)
			t.Blocks = slices.DeleteFunc(slices.Clone(t.Blocks), func(b SealedBlock) bool {
				return time.Mint <= b.Mint && b.Maxt <= time.Maxt+1 && slices.Contains(unreadable, b.ULID)
			})
		}
	}
	if !slices.Equal(next.Fetching, now.Fetching) {
		for key, gap := range gaps {
			t := next.entry(key)
			t.Gaps = tsdb.AddGap(t.Gaps, gap)
		}
	}
	if err := writeSeal(s.storeDir(id), next); err != nil {
		return fmt.Errorf("store %s: %w", id, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stores[id].seal = next
	return nil
}

// Unreadable returns the blocks that the seal of a store names, and that are damaged or missing.
func (s *Stores) Unreadable(id StoreID) (blocks []ulid.ULID) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if of := s.stores[id]; of != nil && of.seal != nil {
		for _, t := range of.seal.Tenants {
			for _, b := range t.Blocks {
				if !of.has(t.key(), b.ULID) {
					blocks = append(blocks, b.ULID)
				}
			}
		}
	}
	return blocks
}
