package decommission

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Data is this node's own store. It is implemented by *tsdb.DB.
type Data interface {
	AddBlock(key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error
	RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
	Gaps() tsdb.Gaps
	Space() tsdb.Space
	SyncLogs() error
}

// CustodianConfig configures a Custodian. Every and Log are optional.
type CustodianConfig struct {
	// Dir is the directory adopted/, which need not exist.
	Dir string
	// Store is the ID of this node's own store.
	Store   [16]byte
	Data    Data
	State   func() *state.State
	Propose Propose
	Health  func() []*clusterpb.Health
	Now     func() time.Time
	// Current reports whether a leader has confirmed the control state since this node started.
	Current func() bool
	// Every is the interval of Migrate. Default 1m.
	Every time.Duration
	Log   *slog.Logger
}

// A Custodian migrates the blocks that releases before 0.4.0 gave to this node. It adds them to the node's own
// tenants, which then stand in for the departed store until copy targets have its samples. The departed store's gaps
// stay apart from the node's own, because a repair of those would clear them without fetching its slots.
type Custodian struct {
	cfg    CustodianConfig
	stores atomic.Pointer[[]*adoptedStore] // nil until Open has returned
}

// NewCustodian returns a Custodian whose stores count as not responding until Open has returned.
func NewCustodian(cfg CustodianConfig) *Custodian {
	cfg.Every = cmp.Or(cfg.Every, time.Minute)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Custodian{cfg: cfg}
}

// Open adds the blocks to the tenants, which must be open. Migrate retries the blocks that cannot be added.
func (c *Custodian) Open(ctx context.Context) error {
	var lastNoticed int64
	for _, g := range c.cfg.Data.Gaps().All() {
		lastNoticed = max(lastNoticed, g.Noticed)
	}
	stores, err := openAdopted(c.cfg.Dir, lastNoticed)
	if err != nil {
		return fmt.Errorf("open the blocks of departed nodes: %w", err)
	}
	for _, s := range stores {
		c.logFailure(ctx, c.addBlocks(ctx, c.cfg.State(), s, false))
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	c.stores.Store(&stores)
	return nil
}

// Run calls Migrate periodically until ctx is canceled.
func (c *Custodian) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(c.cfg.Every):
			c.logFailure(ctx, c.Migrate(ctx))
		}
	}
}

func (c *Custodian) logFailure(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		c.cfg.Log.Error("failed to migrate the blocks of a departed node", "err", err)
	}
}

// Migrate adds the remaining blocks, ends each custody that is no longer needed, and removes the files that it leaves.
func (c *Custodian) Migrate(ctx context.Context) error {
	stores := c.stores.Load()
	if stores == nil || !c.cfg.Current() {
		return nil
	}
	st := c.cfg.State()
	var errs []error
	var left []*adoptedStore
	for _, s := range *stores {
		departed := st.StoreByID(s.id)
		_, isKept := st.Custody(ring.Store(departed.GetNumber()), c.self(st))
		hasEnded := departed != nil && c.self(st) != 0 && !isKept
		err := c.addBlocks(ctx, st, s, hasEnded || st.Supports(state.MigratedCustody))
		if err == nil && hasEnded {
			err = durable.RemoveDir(s.dir)
			if err == nil {
				c.cfg.Log.Info("migrated the blocks of a departed node", "node", departed.GetNode())
				continue
			}
		}
		left = append(left, s)
		errs = append(errs, err, s.removeLeftovers(st))
	}
	c.stores.Store(&left)
	if err := errors.Join(errs...); err != nil {
		return err // a custody must not end before its samples are readable
	}
	for _, departed := range st.StoresKeptBy(c.self(st)) {
		errs = append(errs, c.endCustody(ctx, st, departed))
	}
	return errors.Join(errs...)
}

func (c *Custodian) self(st *state.State) ring.Store {
	return ring.Store(st.StoreByID(c.cfg.Store[:]).GetNumber())
}

// addBlocks adds a store's samples to the tenants that exist or can be restored. If remove is set, it then removes the
// blocks, which the previous release would need after a rollback.
func (c *Custodian) addBlocks(ctx context.Context, st *state.State, s *adoptedStore, remove bool) (failed error) {
	for _, t := range s.Tenants {
		for _, b := range t.Blocks {
			stage := b.stage.Load()
			if stage == removed || stage == added && !remove || !tenantExists(st, t.key()) || ctx.Err() != nil {
				continue
			}
			if err := s.migrateBlock(ctx, c.cfg.Data, t.key(), b, remove); err != nil {
				failed = cmp.Or(failed, fmt.Errorf("block %s of tenant %s in %s: %w", b.ULID, t.Tenant, s.dir, err))
			}
		}
	}
	return cmp.Or(ctx.Err(), failed)
}

// endCustody gives up a departed store once the members have copied it, or if this node never received all of it.
func (c *Custodian) endCustody(ctx context.Context, st *state.State, departed *clusterpb.Store) error {
	if c.sealed(st, departed) != nil && len(health.StillNeeded(st, ring.Store(departed.GetNumber()), c.cfg.Health(), c.cfg.Now().UnixMilli())) > 0 {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(departed.GetCustodians()), func(n uint32) bool { return ring.Store(n) == c.self(st) })
	return propose(ctx, c.cfg.Propose, st, &clusterpb.Command{Change: &clusterpb.Command_SetCustodians{
		SetCustodians: &clusterpb.SetCustodians{Store: departed.GetNumber(), Were: departed.GetCustodians(), Custodians: others},
	}})
}

// sealed returns the directory of a departed store if its seal belongs to the current custody, or nil. Open must have returned.
func (c *Custodian) sealed(st *state.State, departed *clusterpb.Store) *adoptedStore {
	since, _ := st.Custody(ring.Store(departed.GetNumber()), c.self(st))
	for _, s := range *c.stores.Load() {
		if bytes.Equal(s.id, departed.GetId()) && s.Custody == since {
			return s
		}
	}
	return nil
}

// Kept implements read.KeptStores.
func (c *Custodian) Kept(key tsdb.Key) (out []read.KeptStore) {
	st := c.cfg.State()
	for _, departed := range st.StoresKeptBy(c.self(st)) {
		if k, ok := c.kept(st, departed, key); ok {
			out = append(out, k)
		}
	}
	return out
}

// kept describes a tenant in a departed store, and reports false if this node has no copy of the store.
func (c *Custodian) kept(st *state.State, departed *clusterpb.Store, key tsdb.Key) (read.KeptStore, bool) {
	k := read.KeptStore{ID: departed.GetId(), Opened: c.stores.Load() != nil}
	k.Custody, _ = st.Custody(ring.Store(departed.GetNumber()), c.self(st))
	if !k.Opened {
		return k, true
	}
	s := c.sealed(st, departed)
	if s != nil {
		s.describe(&k, key)
	}
	return k, s != nil
}

const waitAdopted tsdb.ErasureWait = "the directory adopted/ has blocks of the tenant: finish the upgrade, and remove the blocks that are damaged"

// Erased returns an error while adopted/ has blocks of a tenant, which may contain deleted series.
func (c *Custodian) Erased(key tsdb.Key) error {
	blocks, err := fs.Glob(os.DirFS(c.cfg.Dir), "*/"+key.String()+"/*/*")
	if len(blocks) > 0 {
		return waitAdopted
	}
	return err
}
