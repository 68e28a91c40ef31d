package adopted

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/erase"
)

const waitTransfer tsdb.ErasureWait = "waiting for the removal of an incompletely transferred store"

// Erase continues an erasure in the tenant's adopted blocks, and returns nil when it is complete.
func (s *Stores) Erase(ctx context.Context, key tsdb.Key, j *tsdb.Erasure) (err error) {
	for _, id := range s.StoreIDs() {
		for _, b := range s.Blocks(id, key) {
			err = cmp.Or(blockOwner{s, id, key}.erase(ctx, j, b), err)
		}
		for _, b := range cmp.Or(s.Sealed(id), &Seal{}).of(key).Blocks {
			dir := filepath.Join(s.Path(id, key), b.ULID.String())
			if of, _ := (blockOwner{s, id, key}).find(dir); of == nil && j.Overlaps(b.Mint, b.Maxt-1) && (exists(dir) || exists(dir+blockdir.DamagedSuffix)) {
				err = cmp.Or(err, error(tsdb.WaitDamaged))
			}
		}
	}
	return err
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}

func (o blockOwner) erase(ctx context.Context, j *tsdb.Erasure, b blockdir.Block) error {
	switch need, err := j.Inspect(ctx, b.Dir, o); {
	case err != nil || need == erase.Keep:
		return err
	case o.Sealed(o.store) == nil:
		return waitTransfer
	case o.cfg.mustShip(o.store, o.key) && j.AwaitsUpload(b.ULID):
		return tsdb.WaitUpload
	case need == erase.Remove:
		return o.replace(b, "")
	}
	return j.Rewrite(ctx, b.Dir, o, func(tmp string) error { return o.replace(b, tmp) })
}

// replace exchanges a block for the block in tmp, or removes it if tmp is "". Writing the seal commits the change:
// after a crash, Open removes the block that the seal does not list.
func (o blockOwner) replace(old blockdir.Block, tmp string) error {
	o.opening.Lock()
	defer o.opening.Unlock()
	o.changing.Lock()
	defer o.changing.Unlock()
	of, _ := o.find(old.Dir)
	if of == nil {
		return tsdb.WaitBlocks // the block has expired meanwhile
	}
	seal := *o.Sealed(o.store)
	seal.Tenants = slices.Clone(seal.Tenants)
	tenant := &seal.Tenants[slices.IndexFunc(seal.Tenants, func(t SealedTenant) bool { return t.key() == o.key })]
	tenant.Blocks = slices.DeleteFunc(slices.Clone(tenant.Blocks), func(b SealedBlock) bool { return b.ULID == old.ULID })
	var next blockdir.Block
	if tmp != "" {
		var err error
		if next, err = install(tmp); err != nil {
			return err
		}
		tenant.Blocks = append(tenant.Blocks, SealedBlock{next.ULID, next.MinTime, next.MaxTime})
	}
	if err := writeSeal(o.storeDir(o.store), &seal); err != nil {
		return err
	}
	if tmp != "" {
		o.mu.Lock()
		of.put(o.key, next)
		o.mu.Unlock()
	}
	_, err := o.applySeal(o.store, &seal)
	return err
}

// install gives a finished block its permanent name. It replaces the block of an attempt that could not write the seal.
func install(tmp string) (blockdir.Block, error) {
	id := blockdir.IDOf(tmp)
	dir := filepath.Join(filepath.Dir(tmp), id.String())
	if err := durable.RemoveDir(dir); err != nil {
		return blockdir.Block{}, err
	}
	if err := os.Rename(tmp, dir); err != nil {
		return blockdir.Block{}, err
	}
	if err := durable.Sync(filepath.Dir(dir)); err != nil {
		return blockdir.Block{}, err
	}
	return blockdir.Read(dir, id)
}
