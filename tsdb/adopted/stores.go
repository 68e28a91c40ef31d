// Package adopted reads the blocks of departed nodes that an older release has given this node. Nothing
// is added any more: the blocks stay until they are backfilled or expire.
//
// A store is the data directory of one node. Its seal names all of its blocks, and without a seal this
// node does not answer for it. The seal of a store that was being rebuilt also lists the missing times.
//
// The blocks are no part of a tenant's own TSDB, which would discard the log below the end of such a
// block at its next start.
//
// <Dir>/<store>/ contains seal.json, and for each block one of these, in <tenant>.<incarnation>/:
//
//	<ulid>           a complete block.
//	<ulid>.part      a block of an unfinished transfer or rebuild. Open removes it.
//	<ulid>.gone      a block that is being removed. After a crash Open removes it.
//	<ulid>.damaged   see blockdir.DamagedSuffix.
//
// A block that expires leaves the seal before it is removed. So Open removes a block that
// the seal does not name; one that the seal names and that cannot be read is a gap.
package adopted

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A StoreID names the data directory of a node.
type StoreID [16]byte

// String is also the name of the store's directory here.
func (s StoreID) String() string { return hex.EncodeToString(s[:]) }

func parseStoreID(name string) (s StoreID, ok bool) {
	b, err := hex.DecodeString(name)
	if err != nil || len(b) != len(s) {
		return s, false
	}
	copy(s[:], b)
	return s, s.String() == name
}

// Config of Stores. Dir and Blocks are required.
type Config struct {
	Dir string
	// Blocks opens the blocks that are read. Its owner closes it, after Stores.
	Blocks *tsdb.BlockCache
	// MustShip reports whether this node uploads a tenant's blocks of a store. Such a block is deleted only
	// when Ledger calls it safe. Nil: no block is uploaded.
	MustShip func(StoreID, tsdb.Key) bool
	Ledger   tsdb.Ledger
	// Now is the clock of the retention. While it returns the zero time, nothing expires. Default time.Now.
	Now func() time.Time
	Log *slog.Logger
	Reg prometheus.Registerer
}

// Stores keeps the blocks of stores whose nodes have left.
type Stores struct {
	cfg Config

	changing sync.Mutex // held while blocks are renamed or removed

	mu     sync.RWMutex
	stores map[StoreID]*store
	closed bool

	checking atomic.Bool // a block is being read completely
	work     sync.WaitGroup
	ctx      context.Context // of the work; ends with Close
	stop     context.CancelFunc
}

type store struct {
	seal    *Seal // nil: not all blocks are here
	blocks  map[tsdb.Key]map[ulid.ULID]blockdir.Block
	damaged []damagedBlock
}

const partSuffix = ".part"

// New makes Stores that know nothing before Open.
func New(cfg Config) *Stores {
	if cfg.MustShip == nil {
		cfg.MustShip = func(StoreID, tsdb.Key) bool { return false }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := &Stores{cfg: cfg, stores: map[StoreID]*store{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.registerMetrics()
	return s
}

// Open finds the blocks on the disk. One that cannot be read is logged, and does not keep
// the others from being opened.
func (s *Stores) Open() error {
	if err := durable.MakeDir(s.cfg.Dir); err != nil {
		return fmt.Errorf("open adopted blocks: %w", err)
	}
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil {
		return fmt.Errorf("open adopted blocks: %w", err)
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	for _, entry := range entries {
		name, removed := strings.CutSuffix(entry.Name(), durable.RemovedSuffix)
		id, ok := parseStoreID(name)
		if !ok || !entry.IsDir() {
			continue
		}
		if removed {
			err = os.RemoveAll(filepath.Join(s.cfg.Dir, entry.Name()))
		} else {
			err = s.openStore(id)
		}
		if err != nil {
			return fmt.Errorf("open adopted store %s: %w", id, err)
		}
	}
	return nil
}

func (s *Stores) openStore(id StoreID) error {
	dir := s.storeDir(id)
	seal, err := readSeal(dir)
	if err != nil {
		return err
	}
	found := &store{seal: seal, blocks: map[tsdb.Key]map[ulid.ULID]blockdir.Block{}}
	tenants, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, tenant := range tenants {
		key, ok := tsdb.ParseKey(tenant.Name())
		if !ok || !tenant.IsDir() {
			continue
		}
		blocks, err := os.ReadDir(filepath.Join(dir, tenant.Name()))
		if err != nil {
			return err
		}
		for _, b := range blocks {
			if err := s.openBlock(found, key, filepath.Join(dir, tenant.Name(), b.Name())); err != nil {
				return err
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stores[id] = found
	return nil
}

// openBlock adds a block to the store, or removes what is left of one. In a store without
// a seal it also removes a block that cannot be read: the sender still has it.
func (s *Stores) openBlock(to *store, key tsdb.Key, dir string) error {
	name := filepath.Base(dir)
	id, notBlock := ulid.ParseStrict(name)
	switch {
	case strings.HasSuffix(name, partSuffix), strings.HasSuffix(name, durable.RemovedSuffix):
		return os.RemoveAll(dir)
	case strings.Contains(name, blockdir.DamagedSuffix):
		to.noteDamaged(key, dir)
		return nil
	case notBlock != nil:
		return nil //nolint:nilerr // files of other programs stay
	case to.seal != nil && !to.seal.names(key, id):
		return durable.RemoveDir(dir)
	}
	b, err := blockdir.Probe(dir, id)
	if err == nil {
		to.put(key, b)
		return nil
	}
	if to.seal == nil {
		s.cfg.Log.Error("block of an unfinished transfer cannot be read, and is removed", "tenant", key.Tenant, "block", name, "err", err)
		return durable.RemoveDir(dir)
	}
	if errors.Is(err, blockdir.ErrDamaged) {
		return s.quarantine(to, key, dir, err)
	}
	s.cfg.Log.Error("adopted block cannot be read", "tenant", key.Tenant, "block", name, "err", err)
	return nil
}

func (s *store) put(key tsdb.Key, b blockdir.Block) {
	if s.blocks[key] == nil {
		s.blocks[key] = map[ulid.ULID]blockdir.Block{}
	}
	s.blocks[key][b.ULID] = b
}

func (s *store) has(key tsdb.Key, id ulid.ULID) bool {
	_, ok := s.blocks[key][id]
	return ok
}

func (s *Stores) storeDir(id StoreID) string { return filepath.Join(s.cfg.Dir, id.String()) }

// Close waits for running changes, and makes later ones fail.
func (s *Stores) Close() error {
	defer s.work.Wait()
	s.stop()
	s.changing.Lock()
	defer s.changing.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stores, s.closed = map[StoreID]*store{}, true
	return nil
}

// StoreIDs lists the stores of which there is a block, or a seal, here.
func (s *Stores) StoreIDs() []StoreID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.SortedFunc(maps.Keys(s.stores), func(x, y StoreID) int { return cmp.Compare(x.String(), y.String()) })
}

// Sealed gives the seal of a store; nil: not all of its blocks are here.
func (s *Stores) Sealed(id StoreID) *Seal {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if store := s.stores[id]; store != nil {
		return store.seal
	}
	return nil
}

// Keys lists the tenants of which a store has blocks here.
func (s *Stores) Keys(id StoreID) []tsdb.Key {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var out []tsdb.Key
	if store := s.stores[id]; store != nil {
		for key, blocks := range store.blocks {
			if len(blocks) > 0 {
				out = append(out, key)
			}
		}
	}
	slices.SortFunc(out, tsdb.Key.Compare)
	return out
}

// Path is the directory that has a tenant's blocks of a store.
func (s *Stores) Path(id StoreID, key tsdb.Key) string {
	return filepath.Join(s.storeDir(id), key.String())
}
