package decommission

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// An adoptedStore is the directory adopted/<store>/, in which releases before 0.4.0 kept a departed node's blocks:
//
//	seal.json                            lists all blocks and gaps; absent if the transfer was not finished
//	<tenant>.<incarnation>/<ulid>        a block
//	<tenant>.<incarnation>/<ulid>.added  marks a block as added to this node's own tenant
//	noticed.json                         see read.KeptStore.NoticedBefore
//
// A block is added durably, then marked, and then removed. After a crash, an unmarked block is added again, which
// creates only duplicates.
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
	ULID  ulid.ULID `json:"ulid"`
	Mint  int64     `json:"mint"`
	Maxt  int64     `json:"maxt"`
	added atomic.Bool
}

const addedSuffix = ".added"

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
	noticed := filepath.Join(s.dir, "noticed.json")
	err = durable.ReadJSON(noticed, &s.noticedBefore)
	if errors.Is(err, fs.ErrNotExist) {
		return durable.WriteJSON(noticed, s.noticedBefore)
	}
	return err
}

// gapsOf returns the times that a tenant lacked in the departed store, and the times of its blocks that are not added.
func (s *adoptedStore) gapsOf(key tsdb.Key) []tsdb.Gap {
	status := tsdb.Status{Gaps: s.Fetching}
	if i := slices.IndexFunc(s.Tenants, func(t sealedTenant) bool { return t.key() == key }); i >= 0 {
		status = status.WithGapsOf(tsdb.Status{Gaps: s.Tenants[i].Gaps})
		for _, b := range s.Tenants[i].Blocks {
			if !b.added.Load() {
				status.Gaps = tsdb.AddGap(status.Gaps, tsdb.Gap{Mint: b.Mint, Maxt: b.Maxt})
			}
		}
	}
	return status.Gaps
}

// addBlock adds the block in dir to a tenant, unless it is marked as added. It quarantines a damaged block, whose damage
// would otherwise count against this node's own samples. It reports false for a missing block.
func addBlock(ctx context.Context, data Data, key tsdb.Key, dir string) (added bool, err error) {
	if _, err := os.Stat(dir + addedSuffix); err == nil {
		return true, nil
	}
	block, err := blockdir.Check(ctx, dir, blockdir.IDOf(dir))
	switch {
	case errors.Is(err, blockdir.ErrDamaged):
		_, notMoved := blockdir.Quarantine(dir)
		return false, errors.Join(err, notMoved)
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	}
	err = data.AddBlock(key, func(to string) (promtsdb.BlockMeta, error) { return block.BlockMeta, linkFiles(dir, to) })
	if err == nil {
		err = durable.WriteFile(dir+addedSuffix, nil)
	}
	return err == nil, err
}

// linkFiles durably gives a block's files, except meta.json, a second name in another directory, or a copy if that is
// on another file system.
func linkFiles(from, to string) error {
	entries, err := os.ReadDir(from)
	if err == nil {
		err = durable.MakeDir(to)
	}
	for _, entry := range entries {
		source, target := filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name())
		switch {
		case err != nil || entry.Name() == blockdir.MetaName:
		case entry.IsDir():
			err = linkFiles(source, target)
		case os.Link(source, target) != nil:
			err = copyFile(source, target)
		}
	}
	if err != nil {
		return err
	}
	return durable.Sync(to)
}

func copyFile(from, to string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	return durable.Replace(to, func(w io.Writer) error {
		_, err := io.Copy(w, f)
		return err
	})
}
