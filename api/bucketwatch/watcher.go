// Package bucketwatch reports on the catalogue of the bucket, in heartbeats and metrics. The node that
// writes the catalogue also checks that the Store Gateways serve its blocks.
package bucketwatch

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/cleaner"
	"github.com/muster-metrics/muster/ship/compaction"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/recheck"
)

const (
	// interval is the time between two looks for a change. They send no request.
	interval = 2 * time.Second
	// recheckInterval is the longest time between two checks of the gateways while they lack blocks.
	recheckInterval = time.Minute
	// largestTenants is the number of tenants in a heartbeat.
	largestTenants = 10
)

// Watcher summarizes the catalogue. All exported fields but Timing are required.
type Watcher struct {
	Catalogue  *catalogue.Cache
	Cleaner    *cleaner.Cleaner
	Compaction *compaction.Worker
	Claim      *claim.Keeper
	History    *history.Client
	Rechecks   *recheck.Checker
	Health     func() []*clusterpb.Health
	State      func() *state.State
	Timing     timing.Timing

	last   atomic.Pointer[summary] // nil unless this node writes the catalogue
	doubts atomic.Pointer[[]*clusterpb.DoubtedBlocks]
}

type summary struct {
	*clusterpb.BucketSummary
	bytes     map[string]int64 // of each tenant that has blocks
	locations string           // of the summarized catalogue
}

// inputs holds the values whose change makes a summary outdated.
type inputs struct {
	catalogue   *catalogue.Catalogue
	connections int64
	ignored     string // the setting ignored_external_labels
	withdrawn   uint64 // a hash of the withdrawn losses
}

// Run keeps the summary current until ctx is canceled.
func (w *Watcher) Run(ctx context.Context) error {
	var seen inputs
	var changedAt, checkedAt time.Time
	var settled bool
	var tenants int
	timing.Every(ctx, w.Timing.Interval(interval), func() {
		w.gatherDoubts()
		st, now := w.State(), inputs{catalogue: w.Catalogue.Latest()}
		if now.catalogue == nil || !w.Cleaner.Lists() {
			w.last.Store(nil)
			seen = inputs{}
			return
		}
		for _, l := range st.Cluster().GetWithdrawnLosses() {
			now.withdrawn += xxhash.Sum64String(l.GetBlock()) + uint64(l.GetNoticedMs())
		}
		now.ignored = strings.Join(st.Settings().GetIgnoredExternalLabels().GetNames(), ",")
		if w.History.HasGateways() {
			now.connections = seen.connections
			if !slices.ContainsFunc(w.History.Statuses(), func(s history.Status) bool { return s.Err != nil }) { // failed attempts count too
				now.connections = w.History.Connections()
			}
		}
		if now != seen {
			seen, changedAt = now, time.Now()
		} else if settled && tenants == st.TenantCount() || time.Since(checkedAt) < min(checkedAt.Sub(changedAt), recheckInterval) {
			return
		}
		settled, tenants, checkedAt = w.update(ctx, st, now.catalogue), st.TenantCount(), time.Now()
	})
	return nil
}

// update computes the summary, and reports whether the gateways serve all blocks.
func (w *Watcher) update(ctx context.Context, st *state.State, c *catalogue.Catalogue) bool {
	s := &summary{&clusterpb.BucketSummary{TenantBytes: map[string]int64{}}, map[string]int64{}, c.Locations}
	defer w.last.Store(s)
	var plans []*history.Plan
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if blocks, bytes := c.Size(t.GetId(), math.MaxInt64); blocks > 0 {
			s.Blocks, s.Bytes, s.bytes[t.GetId()] = s.Blocks+blocks, s.Bytes+bytes, bytes
			if w.History.HasGateways() {
				plans = append(plans, w.History.Plan(st, t, coverage.Always, w.Catalogue.Now().UnixMilli(), func() int64 { return -coverage.FarTime }))
			}
		}
		return true
	})
	largest := slices.SortedFunc(maps.Keys(s.bytes), func(a, b string) int { return cmp.Or(cmp.Compare(s.bytes[b], s.bytes[a]), cmp.Compare(a, b)) })
	for _, id := range largest[:min(len(largest), largestTenants)] {
		s.TenantBytes[id] = s.bytes[id]
	}
	s.AddedLabels = w.addedLabels(ctx, st, c)
	s.addFaults(st, c)
	if !w.History.HasGateways() {
		return true
	}
	unserved, err := w.History.Audit(ctx, plans...) // the status reports failing gateways and stale catalogues
	for _, b := range unserved {
		into := &s.Unserved
		if b.Young {
			into = &s.Unloaded
		}
		count(into, b.ID.String()+" of tenant "+b.Tenant)
	}
	s.Audited = err == nil
	return s.Audited && len(unserved) == 0
}

func count(blocks **clusterpb.SomeBlocks, example string) {
	*blocks = cmp.Or(*blocks, &clusterpb.SomeBlocks{Example: example})
	(*blocks).Count++
}

// Status describes this node's catalogue for a heartbeat.
func (w *Watcher) Status() *clusterpb.CatalogueStatus {
	out := &clusterpb.CatalogueStatus{DirectReads: w.directReads(), Compaction: w.compactionStatus(), Claim: w.Claim.Status()}
	out.Doubted = doubtsOf(w.Rechecks.Doubted())
	if c := w.Catalogue.Latest(); c != nil {
		out.ListedMs, out.Imports = c.ListedMs, c.Imports
		out.Locations = c.Locations
	}
	if err := w.Cleaner.ListError(); err != nil {
		out.Error = reports.Excerpt(err)
	}
	if s := w.last.Load(); s != nil {
		out.Summary = s.BucketSummary
		out.Locations = s.locations
	}
	return out
}

// directReads returns nil unless this node reads the bucket without a Store Gateway.
func (w *Watcher) directReads() *clusterpb.DirectReads {
	if w.History.HasGateways() || !w.History.IsEnabled(w.State()) {
		return nil
	}
	s := w.History.DirectStatus()
	out := &clusterpb.DirectReads{CacheBytes: s.CacheBytes, CacheLimitBytes: s.CacheLimitBytes}
	for _, err := range s.Damage {
		count(&out.Unreadable, reports.Excerpt(err))
	}
	return out
}

// compactionStatus returns nil unless the setting history is manage.
func (w *Watcher) compactionStatus() *clusterpb.Compaction {
	if state.HistoryOf(w.State().Settings()) != state.HistoryManage {
		return nil
	}
	s := w.Compaction.Status()
	out := &clusterpb.Compaction{Ready: s.Ready, PendingJobs: s.PendingJobs, DueMs: s.DueMs, UnerasedBlock: s.UnerasedBlock}
	if s.Denied != nil {
		out.Denied = reports.Excerpt(s.Denied)
	}
	for _, err := range slices.Concat(s.Failures, w.Cleaner.DeleteErrors()) {
		into := &out.Failed
		if errors.Is(err, listing.ErrBadReplacement) {
			into = &out.Kept
		}
		count(into, reports.Excerpt(err))
	}
	for _, tenant := range s.Unerased {
		count(&out.Unerased, tenant)
	}
	return out
}
