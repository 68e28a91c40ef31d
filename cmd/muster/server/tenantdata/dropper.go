package tenantdata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// Proposer is the part of cluster.Node that a Dropper uses.
type Proposer interface {
	State() *state.State
	Health() []*clusterpb.Health
	Propose(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)
}

// Space is implemented by tsdb.Space.
type Space interface {
	Shortage() (onDisk, overLimit int64)
	Plan(mayDiscard bool) []tsdb.Drop
	Execute(tsdb.Drop) (blocks int, bytes int64, err error)
}

// DropperConfig configures a Dropper. All fields but MinInterval are required.
type DropperConfig struct {
	Node      string
	Cluster   Proposer
	Space     Space
	Record    *DropRecord
	HasBucket bool // whether this node uploads its blocks
	// Now returns the cluster time. DeletionTime returns the zero time while nothing may be deleted,
	// for example without a leader.
	Now, DeletionTime func() time.Time
	MinInterval       time.Duration // lower bound for the interval between rounds, for simulations
	Log               *slog.Logger
}

// A Dropper deletes old blocks when this node's disk is nearly full or its size limit is
// exceeded. The steps of a round, and the effect of a crash after each:
//
//  1. It commits the end of each tenant's planned blocks to the control state. Queries then warn or
//     read the bucket, and repairs stop copying these times. After a crash the blocks are still
//     there, and the next round plans them again.
//  2. It copies the control state's drops to the DropRecord. The crash changes nothing more.
//  3. It removes the blocks from the manifest, and then from the disk. After a crash, the next start
//     lists the remaining blocks again and finishes interrupted removals, and records no gap.
type Dropper struct {
	cfg DropperConfig
	// unknownSince is the time since which some member has not reported whether it has a bucket.
	unknownSince time.Time
	hasBucket    map[string]bool // each member's last report
	logged       map[string]time.Time
	recent       recentDrops
}

const (
	// dropEvery is short enough that writes cannot use up the margin of 256 MiB between two rounds.
	dropEvery = 5 * time.Second
	// reportWait is how long a node without a bucket waits for a member that may have one.
	reportWait = 10 * time.Minute
	// logEvery is the minimum interval between two warnings with the same text.
	logEvery = 10 * time.Minute
)

// NewDropper returns a Dropper. Call Run to start it.
func NewDropper(cfg DropperConfig) *Dropper {
	return &Dropper{cfg: cfg, logged: map[string]time.Time{}}
}

// Run drops blocks as needed until ctx is canceled.
func (d *Dropper) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(max(dropEvery, d.cfg.MinInterval)):
		}
		if err := d.round(ctx); err != nil && ctx.Err() == nil {
			d.warn("cannot drop blocks for disk space", "err", err)
		}
	}
}

func (d *Dropper) round(ctx context.Context) error {
	st := d.cfg.Cluster.State()
	d.record(st)
	if lost := d.cfg.Record.missingFrom(st); len(lost) > 0 {
		if err := d.commit(ctx, lost); err != nil {
			return fmt.Errorf("record earlier drops again after a cluster recovery: %w", err)
		}
	}
	onDisk, overLimit := d.cfg.Space.Shortage()
	if overLimit == 0 && (onDisk == 0 || !d.cfg.HasBucket) {
		return nil
	}
	if d.cfg.DeletionTime().IsZero() {
		return errors.New("this node has no leader, or the members' clocks disagree: see `muster cluster status`")
	}
	if !d.cfg.HasBucket {
		if err := d.checkNoBucket(st); err != nil {
			return err
		}
	}
	plan := d.cfg.Space.Plan(!d.cfg.HasBucket)
	if len(plan) > 0 {
		return d.execute(ctx, plan)
	}
	if onDisk, overLimit = d.cfg.Space.Shortage(); onDisk+overLimit == 0 {
		return nil
	}
	return fmt.Errorf("%d MiB must be freed, but all blocks are recent or not confirmed to be in the bucket: check the uploads, enlarge the disk or raise --tsdb.retention.size", max(onDisk, overLimit)>>20+1)
}

// execute commits a plan and deletes its blocks. It also commits a plan that changes nothing, because
// the commit proves that this node's control state is current.
func (d *Dropper) execute(ctx context.Context, plan []tsdb.Drop) error {
	all := make([]*clusterpb.TenantDrops, len(plan))
	for i, drop := range plan {
		drops := &clusterpb.Drops{BeforeMs: drop.Before}
		if drop.Discards {
			drops.DiscardedBeforeMs = drop.Before
		}
		if drop.Early {
			drops.EarlyMs = d.cfg.Now().UnixMilli()
		}
		all[i] = &clusterpb.TenantDrops{Tenant: drop.Tenant, Incarnation: drop.Incarnation, Drops: drops}
	}
	if err := d.commit(ctx, all); err != nil {
		return err
	}
	st := d.cfg.Cluster.State()
	d.record(st)
	defer d.record(st) // the disk may have been too full for the record
	var errs []error
	var blocks, bytes, before int64
	for i, drop := range plan {
		// Queries learn of the drop from the revision that this node reports, so it must have applied it.
		if t := st.TenantWithData(drop.Tenant); t.GetIncarnation() != drop.Incarnation || !state.CoversDrops(t.GetDrops(), all[i].GetDrops()) {
			continue
		}
		n, size, err := d.cfg.Space.Execute(drop)
		d.recent.add(drop.Tenant, int64(n), size)
		blocks += int64(n)
		bytes += size
		before = max(before, drop.Before)
		errs = append(errs, err)
	}
	if blocks > 0 {
		d.cfg.Log.Info("blocks dropped for disk space", "tenants", len(plan), "blocks", blocks, "bytes", bytes,
			"before", time.UnixMilli(before).UTC().Format(time.RFC3339), "in_bucket", d.cfg.HasBucket)
	}
	return errors.Join(errs...)
}

func (d *Dropper) commit(ctx context.Context, tenants []*clusterpb.TenantDrops) error {
	resp, err := d.cfg.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: "node", Source: d.cfg.Node, Change: &clusterpb.Command_DropBlocks{DropBlocks: &clusterpb.DropBlocks{Tenants: tenants}},
	})
	if err == nil && resp.GetRefusal() != nil {
		return &state.RefusedError{Refusal: resp.GetRefusal()}
	}
	return err
}

// record updates the DropRecord. A failure does not stop the deletion, which frees the space to save it.
func (d *Dropper) record(st *state.State) {
	if err := d.cfg.Record.update(st); err != nil {
		d.warn("failed to save the record of dropped blocks, retrying", "err", err)
	}
}

// checkNoBucket returns an error unless the cluster has no bucket. A node that merely lacks the bucket's
// configuration must not delete samples that were meant to be uploaded. A member that is down and has
// never reported delays the deletion only for reportWait, or the disks would fill up during its outage.
func (d *Dropper) checkNoBucket(st *state.State) error {
	known := map[string]bool{}
	for _, m := range st.Members() {
		if has, ok := d.hasBucket[m.GetName()]; ok {
			known[m.GetName()] = has
		}
	}
	for _, h := range d.cfg.Cluster.Health() {
		if node := h.GetReport().GetNode(); h.GetLastContactMs() >= 0 && st.Member(node) != nil {
			known[node] = h.GetReport().GetHasBucket()
		}
	}
	known[d.cfg.Node], d.hasBucket = false, known
	if i := slices.IndexFunc(st.Members(), func(m *clusterpb.Member) bool { return known[m.GetName()] }); i >= 0 {
		return fmt.Errorf("%s has a bucket, but this node has none: set --objstore.config on this node", st.Members()[i].GetName())
	}
	i := slices.IndexFunc(st.Members(), func(m *clusterpb.Member) bool { _, ok := known[m.GetName()]; return !ok })
	if i < 0 {
		d.unknownSince = time.Time{}
		return nil
	}
	if d.unknownSince.IsZero() {
		d.unknownSince = time.Now()
	}
	if time.Since(d.unknownSince) < reportWait {
		return fmt.Errorf("%s has not reported whether it has a bucket: waiting for up to %v", st.Members()[i].GetName(), reportWait)
	}
	return nil
}

func (d *Dropper) warn(text string, args ...any) {
	if last, ok := d.logged[text]; !ok || time.Since(last) >= logEvery {
		d.logged[text] = time.Now()
		d.cfg.Log.Warn(text, args...)
	}
}
