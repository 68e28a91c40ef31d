package ruler

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cluster/arrivals"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
)

// MaxCatchUp is the age up to which missed evaluations are run.
const MaxCatchUp = time.Hour

// ErrUnavailable marks the failures after which an evaluation is retried. Other errors fail only their rule.
var ErrUnavailable = errors.New("temporarily unavailable")

// A Reader reads a tenant's samples. It assumes that the caller has just passed a barrier.
type Reader interface {
	// Instant returns the complete result of an instant query, and any warning about samples that no node has.
	Instant(ctx context.Context, tenant, query string, at time.Time, unwritten Unwritten) (result promql.Vector, warning string, err error)
	// Select visits series with their stale markers. It ignores the bucket and permanently lost samples. It may
	// visit a series again, and then the last visit counts.
	Select(ctx context.Context, tenant string, mint, maxt int64, visit func(storage.Series) error, ms ...*labels.Matcher) error
	// CheckRecent returns an error while samples of the hour before the given time are unavailable.
	CheckRecent(ctx context.Context, tenant string, at time.Time) error
	// WithAlso returns a Reader whose Instant and Select also read the tenants in rules.also, and add the tenant label.
	// A selector whose metric name satisfies isResult still reads only the tenant itself, with its stored labels.
	WithAlso(isResult func(metric string) bool) Reader
}

// Config configures a Ruler.
type Config struct {
	Node  string
	State func() *state.State
	// Barrier returns when State includes all changes that were committed before the call.
	Barrier func(context.Context) (uint64, error)
	// Now returns the cluster time.
	Now func() time.Time
	// Ready returns an error while this node cannot evaluate rules.
	Ready  func() error
	Reader Reader
	// Write is Ingester.WriteSamples.
	Write func(ctx context.Context, tenant string, incarnation uint64, samples promql.Vector, exempt bool) (refused map[int]error, err error)
	// Notify queues the alerts of a rule with the given expression. It must not block or modify them.
	Notify func(tenant, expr string, alerts []*rules.Alert)
	// Admit waits for a tenant's turn to evaluate a rule. AdmitSlow has separate slots for rules that may take long.
	Admit, AdmitSlow func(ctx context.Context, tenant string) (done func(), err error)
	// Arrivals describes the writes of a tenant's senders.
	Arrivals *arrivals.Tracker
	// MemoryBytes limits the results and alerts that all rules hold. 0 means no limit.
	MemoryBytes int64
	// OutboxBytes limits the results that wait for a retry, in addition to MemoryBytes. 0 means no limit.
	OutboxBytes int64

	Timing timing.Timing
	Log    *slog.Logger
	Reg    prometheus.Registerer
}
