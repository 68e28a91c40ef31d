package ruler

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A Ruler evaluates the rule groups that this node owns.
type Ruler struct {
	cfg          Config
	files        fileCache
	memory       memory
	outboxMemory memory
	exemptions   exemptions
	metrics      *metrics
	changes      timing.Notifier
	running      sync.WaitGroup

	mu         sync.Mutex
	workers    map[Key]*worker
	tenants    map[string]*tenantCache
	unreadable []*clusterpb.RuleGroupProblem // files that another release has accepted
}

// A tenantCache holds what the workers of one tenant share.
type tenantCache struct {
	failedAt atomic.Pointer[time.Time] // time of the last failure that a worker has retried
	targets  atomic.Pointer[seriesCheck]
	arrivals atomic.Pointer[sharedArrivals]

	mu           sync.Mutex
	dependencies *dependencies // built on demand, because only incidents and rules.also need them
}

// New returns a Ruler that does nothing until Run is called.
func New(cfg Config) *Ruler {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Timing = cfg.Timing.WithDefaults()
	r := &Ruler{cfg: cfg, changes: timing.NewNotifier(), workers: map[Key]*worker{}, tenants: map[string]*tenantCache{}}
	r.memory = memory{limit: cfg.MemoryBytes, tenants: map[string]int64{}}
	r.outboxMemory = memory{limit: cfg.OutboxBytes, tenants: map[string]int64{}}
	r.metrics = newMetrics(r)
	return r
}

// Wake must be called after each change of the control state. It does not block.
func (r *Ruler) Wake() { r.changes.Notify() }

// Run evaluates rules until ctx is done.
func (r *Ruler) Run(ctx context.Context) error {
	defer r.running.Wait()
	r.running.Go(func() { timing.Every(ctx, r.cfg.Timing.Interval(extendEvery), r.extendAlerts) })
	for {
		r.reconcile(ctx, r.cfg.State())
		select {
		case <-ctx.Done():
			return nil
		case <-r.changes:
		}
	}
}

// reconcile starts and stops workers, so that there is one for each group that this node owns.
func (r *Ruler) reconcile(ctx context.Context, st *state.State) {
	owned, unreadable := r.ownedGroups(st)
	r.files.trim(st)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreadable = unreadable
	for key, w := range r.workers {
		if owned[key] {
			w.changes.Notify()
		} else {
			w.stop()
			delete(r.workers, key)
		}
	}
	maps.DeleteFunc(r.tenants, func(tenant string, _ *tenantCache) bool { return len(st.RuleFiles(tenant)) == 0 })
	for key := range owned {
		if r.tenants[key.Tenant] == nil {
			r.tenants[key.Tenant] = &tenantCache{}
		}
		if r.workers[key] == nil {
			r.workers[key] = r.startWorker(ctx, key)
		}
	}
}

func (r *Ruler) ownedGroups(st *state.State) (owned map[Key]bool, unreadable []*clusterpb.RuleGroupProblem) {
	owned = map[Key]bool{}
	for _, tenant := range st.RuleTenants() {
		for _, d := range r.Definitions(st, tenant) {
			if d.Owner == r.cfg.Node {
				owned[d.Key] = true
			}
		}
		for _, file := range st.RuleFiles(tenant) {
			if _, err := r.files.groups(file); err != nil {
				unreadable = append(unreadable, &clusterpb.RuleGroupProblem{Tenant: tenant, Namespace: file.GetNamespace(), Error: excerpt(err.Error())})
			}
		}
	}
	return owned, unreadable
}

func (r *Ruler) allWorkers() []*worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.workers))
}

// sleep waits for the given time or a notification. The notifier may be nil.
func sleep(ctx context.Context, d time.Duration, wake timing.Notifier) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err()
}
