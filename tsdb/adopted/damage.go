package adopted

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// damagedBlock is a departed node's block that was quarantined because its files are corrupt. Its
// samples count as missing for as long as the store's block list (seal.json) includes it.
type damagedBlock struct {
	key tsdb.Key
	tsdb.DamagedBlock
}

// blockOwner handles read errors for one tenant's blocks in a store taken over from a departed
// node.
type blockOwner struct {
	*Stores
	store StoreID
	key   tsdb.Key
}

// OpenFailed implements tsdb.BlockOwner.
func (o blockOwner) OpenFailed(dir string, err error) error {
	if errors.Is(err, tsdb.ErrManyBlocks) || errors.Is(err, tsdb.ErrNotReady) {
		return err
	}
	o.changing.Lock()
	defer o.changing.Unlock()
	of, id := o.find(dir)
	if of == nil {
		return nil // the block was removed after it was listed
	}
	switch _, damage := blockdir.Probe(dir, id); {
	case errors.Is(damage, blockdir.ErrDamaged):
		return o.quarantine(of, o.key, dir, damage)
	case errors.Is(damage, fs.ErrNotExist):
		o.mu.Lock()
		defer o.mu.Unlock()
		of.addDamaged(o.key, dir, "block directory is missing")
		return nil
	}
	return err
}

// ReadFailed implements tsdb.BlockOwner.
func (o blockOwner) ReadFailed(dir string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed || !o.checking.CompareAndSwap(false, true) {
		return
	}
	o.work.Go(func() {
		defer o.checking.Store(false)
		_ = o.check(o.ctx, dir) // ignore the error: the query that triggered this check has already failed
	})
}

// CheckBlock verifies a block in f by reading all of it, and quarantines the block if it is
// damaged.
func (s *Stores) CheckBlock(ctx context.Context, f Folder, id ulid.ULID) error {
	if err := (blockOwner{s, f.Store, f.Key}).check(ctx, filepath.Join(f.Dir, id.String())); err != nil {
		return fmt.Errorf("check adopted block %s: %w", id, err)
	}
	return nil
}

func (o blockOwner) check(ctx context.Context, dir string) error {
	_, damage := blockdir.Check(ctx, dir, blockdir.IDOf(dir))
	if !errors.Is(damage, blockdir.ErrDamaged) {
		return damage
	}
	o.changing.Lock()
	defer o.changing.Unlock()
	if of, _ := o.find(dir); of != nil {
		if err := o.quarantine(of, o.key, dir, damage); err != nil {
			o.cfg.Log.Error("failed to quarantine damaged block", "folder", dir, "err", err)
		}
	}
	return damage
}

// find returns the store that contains the block in dir, or nil if the block is unknown, and the
// block's ID.
func (o blockOwner) find(dir string) (*store, ulid.ULID) {
	id, _ := ulid.ParseStrict(filepath.Base(dir))
	o.mu.RLock()
	defer o.mu.RUnlock()
	if of := o.stores[o.store]; of != nil && of.has(o.key, id) {
		return of, id
	}
	return nil, id
}

// quarantine takes a damaged block out of service. The caller holds the changing mutex.
func (s *Stores) quarantine(of *store, key tsdb.Key, dir string, damage error) error {
	folder, err := blockdir.Quarantine(dir)
	if err != nil {
		return err
	}
	s.cfg.Blocks.Drop(dir)
	s.cfg.Log.Error("damaged adopted block quarantined, other replicas serve its time range", "tenant", key.Tenant,
		"block", filepath.Base(dir), "cause", blockdir.CauseOf(damage), "folder", folder)
	s.mu.Lock()
	defer s.mu.Unlock()
	of.addDamaged(key, folder, blockdir.CauseOf(damage))
	return nil
}

// noteDamaged records a damaged block that was quarantined before this process started.
func (s *store) noteDamaged(key tsdb.Key, folder string) {
	cause := "checksum mismatch"
	if _, err := blockdir.Probe(folder, blockdir.IDOf(folder)); err != nil {
		cause = blockdir.CauseOf(err)
	}
	s.addDamaged(key, folder, cause)
}

func (s *store) addDamaged(key tsdb.Key, folder, cause string) {
	id := blockdir.IDOf(folder)
	delete(s.blocks[key], id)
	s.damaged = slices.DeleteFunc(s.damaged, func(b damagedBlock) bool { return b.key == key && b.Block == id })
	s.damaged = append(s.damaged, damagedBlock{key, tsdb.DamagedBlock{Tenant: key.Tenant, Block: id, Cause: cause, Folder: folder}})
}

// reviewDamaged forgets the quarantined blocks that the operator has deleted.
func (s *Stores) reviewDamaged(id StoreID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if of := s.stores[id]; of != nil {
		of.damaged = slices.DeleteFunc(of.damaged, func(b damagedBlock) bool {
			_, err := os.Stat(b.Folder)
			return errors.Is(err, fs.ErrNotExist)
		})
	}
}

// DamagedBlocks returns the damaged, unexpired blocks of the stores that were completely
// transferred to this node.
func (s *Stores) DamagedBlocks() (out []tsdb.DamagedBlock) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, of := range s.stores {
		for _, b := range of.damaged {
			if of.seal != nil && of.seal.names(b.key, b.Block) && !of.has(b.key, b.Block) {
				out = append(out, b.DamagedBlock)
			}
		}
	}
	slices.SortFunc(out, func(a, b tsdb.DamagedBlock) int { return strings.Compare(a.Folder, b.Folder) })
	return out
}
