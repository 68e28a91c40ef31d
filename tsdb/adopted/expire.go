package adopted

import (
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Expire removes the blocks that are past their tenant's retention and are not waiting for upload.
// The callback returns a tenant's retention, measured from a block's end (0 keeps blocks forever),
// and whether the tenant was deleted, in which case all its blocks are removed.
func (s *Stores) Expire(retention func(tsdb.Key) (d time.Duration, ended bool)) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	var errs []error
	for _, id := range s.StoreIDs() {
		errs = append(errs, s.expire(id, retention))
	}
	return errors.Join(errs...)
}

func (s *Stores) expire(id StoreID, retention func(tsdb.Key) (time.Duration, bool)) error {
	s.reviewDamaged(id)
	seal := s.Sealed(id)
	if seal == nil {
		return nil // the blocks of an incompletely transferred store do not expire; Drop removes them all
	}
	left, changed := seal.without(func(key tsdb.Key, b SealedBlock) bool {
		d, ended := retention(key)
		return ended || d > 0 && b.Maxt <= s.cfg.Now().Add(-d).UnixMilli() && !s.awaitsUpload(id, key, b.ULID)
	})
	if !changed {
		return nil
	}
	if err := writeSeal(s.storeDir(id), left); err != nil {
		return err
	}
	n, err := s.applySeal(id, left)
	s.cfg.Log.Info("removed adopted blocks past their tenant's retention", "store", id.String(), "blocks", n)
	return err
}

// applySeal applies a store's new block list (its seal), which is already on disk, and removes the
// blocks that are not on the list. After a crash, Open does the same. The caller holds the changing
// mutex.
func (s *Stores) applySeal(id StoreID, seal *Seal) (removed int, err error) {
	var gone []blockdir.Block
	s.mu.Lock()
	of := s.stores[id]
	of.seal = seal
	for key, blocks := range of.blocks {
		for block, b := range blocks {
			if !seal.names(key, block) {
				delete(blocks, block)
				gone = append(gone, b)
			}
		}
	}
	s.mu.Unlock()
	var errs []error
	for _, b := range gone {
		s.cfg.Blocks.Drop(b.Dir)
		errs = append(errs, durable.RemoveDir(b.Dir))
	}
	return len(gone), errors.Join(errs...)
}

// Drop removes all blocks of a store. It does nothing while any of the blocks is waiting for
// upload.
func (s *Stores) Drop(id StoreID) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if s.storeAwaitsUpload(id) {
		return nil
	}
	s.mu.Lock()
	of := s.stores[id]
	delete(s.stores, id)
	s.mu.Unlock()
	if of == nil {
		return nil
	}
	for _, blocks := range of.blocks {
		for _, b := range blocks {
			s.cfg.Blocks.Drop(b.Dir)
		}
	}
	if err := durable.RemoveDir(s.storeDir(id)); err != nil {
		return fmt.Errorf("drop store %s: %w", id, err)
	}
	s.cfg.Log.Info("adopted store dropped", "store", id.String())
	return nil
}
