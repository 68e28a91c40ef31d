// Package doubled finds recorded metrics that a sender also writes, such as a Prometheus that still has the same rules.
//
// Labels cannot tell the two writers apart, but timestamps can: muster's results follow their group's schedule, and
// the checkpoint series have the timestamps of earlier schedules. One node reads each tenant's recent results, so the
// write path has no additional work.
package doubled

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// MaxTenants is the number of tenants in a node's report.
	MaxTenants = 3
	// MaxMetrics is the number of a tenant's metrics to show. A result has one more if it is incomplete.
	MaxMetrics   = 10
	maxNameBytes = 200

	roundInterval = time.Minute
	searchTimeout = 10 * time.Second
	// pauseFactor is the pause after a search as a multiple of its duration.
	pauseFactor = 20
)

// Config configures a Finder. All fields are required.
type Config struct {
	Node  string
	State func() *state.State
	// Now returns the cluster time.
	Now func() time.Time
	// Definitions is Ruler.Definitions, and Select is ruler.Reader.Select.
	Definitions func(st *state.State, tenant string) []ruler.Definition
	Select      func(ctx context.Context, tenant string, mint, maxt int64, visit func(storage.Series) error, ms ...*labels.Matcher) error
	Log         *slog.Logger
}

// A Finder searches for doubled metrics.
type Finder struct {
	cfg Config

	mu    sync.Mutex
	found map[string][]string // by tenant
}

// New returns a Finder.
func New(cfg Config) *Finder { return &Finder{cfg: cfg, found: map[string][]string{}} }

// InFiles returns the sorted doubled metrics of files that are about to be stored. If a read fails, it returns those
// that it has found until then.
func (f *Finder) InFiles(ctx context.Context, tenant string, files []*clusterpb.RuleFile) []string {
	st := f.cfg.State()
	offset := st.RuleOptions(st.Tenant(tenant)).QueryOffset
	var groups []ruler.Definition
	for _, file := range files {
		specs, _ := rulefile.Decode(file.GetText()) // the caller has validated the file
		for i := range specs {
			groups = append(groups, ruler.Definition{Spec: ruler.WithOffset(&specs[i], offset)})
		}
	}
	return f.search(ctx, tenant, groups, f.cfg.Definitions(st, tenant))
}

// Run keeps searching the tenants whose first group this node owns, until the context ends.
func (f *Finder) Run(ctx context.Context) error {
	for pause(ctx, roundInterval) {
		st := f.cfg.State()
		f.mu.Lock()
		maps.DeleteFunc(f.found, func(tenant string, _ []string) bool { return len(st.RuleFiles(tenant)) == 0 })
		f.mu.Unlock()
		for _, tenant := range st.RuleTenants() {
			began := time.Now()
			f.update(ctx, tenant)
			if !pause(ctx, pauseFactor*min(time.Since(began), searchTimeout)) {
				break
			}
		}
	}
	return nil
}

// pause returns false if the context ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (f *Finder) update(ctx context.Context, tenant string) {
	var names []string
	if groups := f.cfg.Definitions(f.cfg.State(), tenant); len(groups) > 0 && groups[0].Owner == f.cfg.Node {
		names = f.search(ctx, tenant, groups, groups)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.found, tenant)
	if len(names) > 0 {
		f.found[tenant] = names
	}
}

// Report returns the latest findings for the node's heartbeat.
func (f *Finder) Report() (report []*clusterpb.DoubledMetrics) {
	f.mu.Lock()
	defer f.mu.Unlock()
	tenants := slices.Sorted(maps.Keys(f.found))
	for _, tenant := range tenants[:min(len(tenants), MaxTenants)] {
		report = append(report, &clusterpb.DoubledMetrics{Tenant: tenant, Metrics: f.found[tenant]})
	}
	return report
}
