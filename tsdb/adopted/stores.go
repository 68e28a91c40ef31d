// Package adopted serves the blocks of departed nodes, which an older release transferred to this
// node as their custodian. No new blocks are added; the existing blocks stay until they are
// copied or expire.
//
// A store is the data directory of one node. Its seal is a file that lists all its blocks, and this
// node serves queries only for sealed stores. The seal of a store that was being rebuilt also lists
// the missing time ranges. A gap is a time range in which acknowledged samples may be missing.
//
// Adopted blocks are kept outside the tenant's own TSDB, whose next WAL replay would otherwise
// discard the samples before the end of such a block.
//
// <Dir>/<store>/ contains seal.json and a <tenant>.<incarnation>/ directory per tenant, with these
// entries:
//
//	<ulid>          a complete block
//	<ulid>.part     a block of an unfinished transfer or rebuild; Open removes it
//	<ulid>.gone     a block being removed; after a crash, Open removes it
//	<ulid>.damaged  see blockdir.DamagedSuffix
//
// An expired block is removed from the seal before its files are deleted. Open therefore deletes
// any block that the seal does not list. A listed block that cannot be read is a gap.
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

// A StoreID identifies the data directory of a node.
type StoreID [16]byte

// String returns the ID in hexadecimal, which is also the name of the store's directory.
func (s StoreID) String() string { return hex.EncodeToString(s[:]) }

func parseStoreID(name string) (s StoreID, ok bool) {
	b, err := hex.DecodeString(name)
	if err != nil || len(b) != len(s) {
		return s, false
	}
	copy(s[:], b)
	return s, s.String() == name
}

// Config configures Stores. Dir and Blocks are required.
type Config struct {
	Dir string
	// Blocks opens blocks for queries. The caller closes it after closing Stores.
	Blocks *tsdb.BlockCache
	// Bucket is nil if no block is uploaded.
	Bucket Bucket
	// Now returns the current time for retention purposes. Nothing expires while it returns the
	// zero time. Default time.Now.
	Now func() time.Time
	Log *slog.Logger
	Reg prometheus.Registerer
}

// Stores manages the blocks that this node keeps for departed nodes.
type Stores struct {
	cfg Config

	opening  sync.RWMutex // held for reading while a query lists and opens blocks; locked before changing
	changing sync.Mutex   // held while blocks are renamed or removed

	mu     sync.RWMutex
	stores map[StoreID]*store
	closed bool

	checking atomic.Bool // whether a block is being verified in the background
	work     sync.WaitGroup
	ctx      context.Context // context of background work; canceled by Close
	stop     context.CancelFunc
}

type store struct {
	seal    *Seal // list of all the store's blocks; nil until all of them have been transferred to this node
	blocks  map[tsdb.Key]map[ulid.ULID]blockdir.Block
	damaged []damagedBlock
}

const partSuffix = ".part"

// New returns a Stores that is empty until Open is called.
func New(cfg Config) *Stores {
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

// Open finds the adopted blocks on disk. An unreadable block is logged and does not affect other
// blocks.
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

// openBlock adds a block to the store, or deletes the remains of an incomplete block. If the
// store's transfer to this node is unfinished, it also deletes unreadable blocks, because the
// sending node still has them.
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
		s.cfg.Log.Error("removing unreadable block of an unfinished transfer", "tenant", key.Tenant, "block", name, "err", err)
		return durable.RemoveDir(dir)
	}
	if errors.Is(err, blockdir.ErrDamaged) {
		return s.quarantine(to, key, dir, err)
	}
	s.cfg.Log.Error("failed to read adopted block", "tenant", key.Tenant, "block", name, "err", err)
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

// Close waits for running block checks and removals, and then stops serving all stores.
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

// StoreIDs returns the IDs of the departed nodes' stores that have blocks or a block list on this
// node.
func (s *Stores) StoreIDs() []StoreID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.SortedFunc(maps.Keys(s.stores), func(x, y StoreID) int { return cmp.Compare(x.String(), y.String()) })
}

// Sealed returns the block list (seal) of a store, or nil if this node does not have all of the
// store's blocks.
func (s *Stores) Sealed(id StoreID) *Seal {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if store := s.stores[id]; store != nil {
		return store.seal
	}
	return nil
}

// Keys returns the tenants that have blocks in a departed node's store.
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

// Path returns the directory of a tenant's blocks in a departed node's store.
func (s *Stores) Path(id StoreID, key tsdb.Key) string {
	return filepath.Join(s.storeDir(id), key.String())
}
