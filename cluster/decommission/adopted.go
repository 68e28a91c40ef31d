package decommission

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// An adoptedStore is the directory adopted/<store>/, in which releases before 0.4.0 kept a departed node's blocks:
//
//	seal.json                            lists all blocks and gaps; absent if the transfer was not finished
//	<tenant>.<incarnation>/<ulid>        a block
//	<tenant>.<incarnation>/<ulid>.added  marks a block that was removed because this node's own tenant has its samples
//	noticed.json                         read.KeptStore.NoticedBefore, written before the first removal
//
// A block's samples are added durably, then it is marked, and then removed. Each start compares the remaining blocks
// with the tenant again, so a crash loses nothing and adds nothing twice.
type adoptedStore struct {
	dir           string
	id            []byte
	noticedBefore int64

	// Custody is the revision at which this node became the custodian, or 0 without a seal.
	Custody uint64         `json:"custody"`
	Tenants []sealedTenant `json:"tenants"`
	// Fetching has the gaps of an unfinished rebuild, which apply to all tenants.
	Fetching []tsdb.Gap `json:"fetching"`
}

type sealedTenant struct {
	Tenant      string         `json:"tenant"`
	Incarnation uint64         `json:"incarnation"`
	Blocks      []*sealedBlock `json:"blocks"`
	Gaps        []tsdb.Gap     `json:"gaps"`
}

type sealedBlock struct {
	ULID ulid.ULID `json:"ulid"`
	Mint int64     `json:"mint"`
	Maxt int64     `json:"maxt"`
	// stage holds one of the constants below.
	stage atomic.Int32
}

// The stages of a block's migration.
const (
	pending int32 = iota // the tenant may lack its samples
	lost                 // it is damaged or missing
	added                // the tenant has its samples
	removed              // the tenant has its samples, and its files are gone
)

const (
	addedSuffix = ".added"
	noticedName = "noticed.json"
)

func (t sealedTenant) key() tsdb.Key { return tsdb.Key{Tenant: t.Tenant, Incarnation: t.Incarnation} }

// openAdopted reads the stores in dir. lastNoticed is the Gap.Noticed of this node's last loss.
func openAdopted(dir string, lastNoticed int64) ([]*adoptedStore, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var stores []*adoptedStore
	for _, entry := range entries {
		s := &adoptedStore{dir: filepath.Join(dir, entry.Name()), noticedBefore: lastNoticed}
		s.id, err = hex.DecodeString(strings.TrimSuffix(entry.Name(), durable.RemovedSuffix))
		if err != nil || !entry.IsDir() {
			continue // the files of other programs stay
		}
		if strings.HasSuffix(s.dir, durable.RemovedSuffix) {
			err = os.RemoveAll(s.dir)
		} else {
			err = s.open()
			stores = append(stores, s)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.dir, err)
		}
	}
	return stores, nil
}

func (s *adoptedStore) open() error {
	err := durable.ReadJSON(filepath.Join(s.dir, "seal.json"), s)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	err = durable.ReadJSON(filepath.Join(s.dir, noticedName), &s.noticedBefore)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (s *adoptedStore) tenant(key tsdb.Key) sealedTenant {
	if i := slices.IndexFunc(s.Tenants, func(t sealedTenant) bool { return t.key() == key }); i >= 0 {
		return s.Tenants[i]
	}
	return sealedTenant{}
}

// describe sets the fields of k that depend on the directory.
func (s *adoptedStore) describe(k *read.KeptStore, key tsdb.Key) {
	t := s.tenant(key)
	k.Gaps = tsdb.Status{Gaps: s.Fetching}.WithGapsOf(tsdb.Status{Gaps: t.Gaps}).Gaps
	k.NoticedBefore = s.noticedBefore
	for _, b := range t.Blocks {
		stage := b.stage.Load()
		k.Opened = k.Opened && stage != pending
		if stage < added {
			k.Gaps = tsdb.AddGap(k.Gaps, tsdb.Gap{Mint: b.Mint, Maxt: b.Maxt})
		}
	}
}

// migrateBlock adds a block's samples to a tenant, and then removes the block if remove is set. It quarantines a
// damaged block.
func (s *adoptedStore) migrateBlock(ctx context.Context, data Data, key tsdb.Key, b *sealedBlock, remove bool) error {
	dir := filepath.Join(s.dir, key.String(), b.ULID.String())
	_, err := blockdir.Probe(dir, b.ULID)
	if errors.Is(err, fs.ErrNotExist) {
		b.stage.CompareAndSwap(pending, lost)
		if _, err := os.Stat(dir + addedSuffix); err == nil {
			b.stage.Store(removed)
		}
		return nil
	}
	if err == nil {
		err = addMissing(ctx, data, key, dir)
	}
	if err != nil {
		return errors.Join(err, b.quarantineIfDamaged(ctx, dir, err))
	}
	b.stage.Store(added)
	if !remove {
		return nil
	}
	if err := durable.WriteJSON(filepath.Join(s.dir, noticedName), s.noticedBefore); err != nil {
		return err
	}
	if err := durable.WriteFile(dir+addedSuffix, nil); err != nil {
		return err
	}
	if err := durable.RemoveDir(dir); err != nil {
		return err
	}
	b.stage.Store(removed)
	return durable.Sync(filepath.Dir(dir))
}

// quarantineIfDamaged checks a block whose samples could not be added because of the given error.
func (b *sealedBlock) quarantineIfDamaged(ctx context.Context, dir string, cause error) error {
	if errors.Is(cause, oslimit.ErrDiskFull) {
		return nil
	}
	if _, err := blockdir.Check(ctx, dir, b.ULID); !errors.Is(err, blockdir.ErrDamaged) {
		return err
	}
	b.stage.CompareAndSwap(pending, lost)
	_, err := blockdir.Quarantine(dir)
	return err
}

// addMissing durably gives a tenant the samples of a block that it lacks. As in a repair, they do not vote on
// conflicting values, and replace none.
func addMissing(ctx context.Context, data Data, key tsdb.Key, dir string) error {
	block, err := blockdir.Open(dir)
	if err != nil {
		return err
	}
	defer block.Close()
	in := diff.NewMinutes(diff.MinutesBetween(block.Meta().MinTime, block.Meta().MaxTime-1))
	mint, maxt := in.Range()
	ours, err := data.RepairQuerier(key, mint, maxt)
	if err != nil {
		return err
	}
	defer ours.Close()
	compare := func() *diff.Missing {
		return diff.NewMissing(diff.Series(ctx, ours, in), block.AllSeries(ctx), in, dedup.MergeChunks)
	}
	more, err := compare().Exists(ctx)
	if more && !data.Space().FitsTemporary(block.Size()) {
		return oslimit.ErrDiskFull
	}
	for missing := compare(); more && err == nil; {
		err = data.AddBlock(key, func(dir string) (meta promtsdb.BlockMeta, err error) {
			meta, more, err = missing.WriteBlock(ctx, dir)
			blockdir.Fetched.Mark(&meta)
			return meta, err
		})
	}
	if err != nil {
		return err
	}
	return data.SyncLogs() // the head may have some of the samples
}

// removeLeftovers removes the directories of deleted tenants, and the blocks that the seal no longer lists.
func (s *adoptedStore) removeLeftovers(st *state.State) error {
	paths, err := fs.Glob(os.DirFS(s.dir), "*/*")
	for _, name := range paths {
		key, isTenant := tsdb.ParseKey(filepath.Dir(name))
		newest := max(st.Tenant(key.Tenant).GetIncarnation(), st.Tombstone(key.Tenant).GetIncarnation())
		id, notBlock := ulid.ParseStrict(filepath.Base(name))
		isUnlisted := notBlock == nil && s.Custody != 0 && !slices.ContainsFunc(s.tenant(key).Blocks, func(b *sealedBlock) bool { return b.ULID == id })
		switch {
		case !isTenant:
		case !tenantExists(st, key) && newest >= key.Incarnation:
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, key.String())))
		case isUnlisted, strings.HasSuffix(name, durable.RemovedSuffix), strings.HasSuffix(name, ".part"):
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, name)))
		}
	}
	return err
}
