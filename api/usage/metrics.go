package usage

import (
	"cmp"
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/census"
)

// maxReportedMetrics limits the metrics of a report, and of each member's response. The smallest are left out.
const maxReportedMetrics = 20_000

// Metrics is the report of a tenant's metrics. It names no node and no other tenant, apart from Missing.
type Metrics struct {
	// Time is the time of the report.
	Time time.Time `json:"time"`
	// Start and End bound the times whose samples were measured. They are omitted if there are none.
	Start time.Time `json:"start,omitzero"`
	End   time.Time `json:"end,omitzero"`
	// TrackedSince is the time from which all members have recorded all queries. It is omitted if there is none.
	TrackedSince time.Time `json:"tracked_since,omitzero"`
	// LastUnnamedQuery and UnnamedRules describe the selectors that match all names, which count for no metric.
	LastUnnamedQuery string `json:"last_unnamed_query,omitempty"`
	UnnamedRules     int    `json:"unnamed_rules"`
	// Metrics is in descending order of bytes. Truncated is true if it lacks the smallest metrics.
	Metrics   []Metric `json:"metrics"`
	Truncated bool     `json:"truncated"`
	// Missing lists the members that did not respond. A tenant gets only Partial.
	Missing []string `json:"missing,omitempty"`
	Partial bool     `json:"partial"`
}

// Metric is one metric's cost and use. Replicas count once.
type Metric struct {
	Name   string `json:"name"`
	Series int64  `json:"series"`
	// DiskBytesPerDay is the size in a node's old blocks, which are packed, and BucketBytesPerDay in plain blocks. Both are
	// sizes in chunk files at the measured rate, and exclude the index.
	DiskBytesPerDay   int64 `json:"disk_bytes_per_day"`
	BucketBytesPerDay int64 `json:"bucket_bytes_per_day"`
	// BytesPerDay equals BucketBytesPerDay. BytesPerSample also describes plain blocks.
	BytesPerDay    int64   `json:"bytes_per_day"`
	BytesPerSample float64 `json:"bytes_per_sample"`
	// LastQuery is a date in UTC. It is omitted if no query is on record.
	LastQuery string `json:"last_query,omitempty"`
	// Rules counts the recording and alerting rules that read the metric, and RuleNames lists the first of them.
	Rules     int      `json:"rules"`
	RuleNames []string `json:"rule_names,omitempty"`
	// UnusedSince is set if no rule reads the metric, and no query has since that time, at least MinUnused ago.
	UnusedSince time.Time `json:"unused_since,omitzero"`
	// Keep lists the keeps of series_retention that apply to its series. "default" stands for the tenant's retention.
	Keep []string `json:"keep"`
}

type metricsQuery struct {
	moment
	Tenant string
	// Own is true if the tenant itself asks. Such requests do not delay operators' requests.
	Own bool
}

type metricsAnswer struct {
	// Sizes has 1 plus the index of the first matching entry of series_retention as a series' class.
	Sizes     tsdb.MetricSizes
	Truncated bool
	// Uses is nil if the member does not know since when it has recorded all queries.
	Uses *metricuse.Record
}

func (r *Reporter) localMetrics(ctx context.Context, q metricsQuery) (out metricsAnswer, err error) {
	turn := r.operatorCache.turn
	if q.Own {
		turn = r.tenantCache.turn
	}
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return out, ctx.Err()
	}
	st := r.cfg.State()
	t := st.Tenant(q.Tenant)
	if t == nil { // the tenant is not in this node's control state yet
		return out, nil
	}
	out.Sizes, err = r.metricSizes(ctx, st, t, q.moment, seriesretention.Compile(t))
	if err == nil {
		err = r.cfg.Store.Usage().AddPackedBytes(ctx, keyOf(t), out.Sizes.Metrics)
	}
	all := out.Sizes.Metrics
	slices.SortFunc(all, func(a, b census.MetricSize) int { return cmp.Compare(b.Bytes, a.Bytes) })
	out.Sizes.Metrics = all[:min(len(all), maxReportedMetrics)]
	out.Truncated = len(all) > maxReportedMetrics
	out.Uses = r.cfg.MetricUses.Of(t)
	return out, err
}

// metricSizes measures this member's part of a tenant. A series' class is 1 plus the index of its first match in the list.
func (r *Reporter) metricSizes(ctx context.Context, st *state.State, t *clusterpb.Tenant, m moment, list seriesretention.List) (tsdb.MetricSizes, error) {
	store := r.cfg.Store.Usage()
	p := newParts(st, r.cfg.Self, m)
	p.settle += 2 * store.WindowLength() // the replica must have held the slot for the whole measured window
	return store.MetricSizes(ctx, keyOf(t), p.of(t).Slots, m.At, func(ls labels.Labels) int { return list.FirstMatch(ls) + 1 })
}

// Metrics handles GET /api/v1/tenants/{id}/metrics.
func (r *Reporter) Metrics(req *http.Request) (any, error) {
	st, id := r.cfg.State(), req.PathValue("id")
	if st.Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	t := st.Tenant(id)
	if t == nil {
		return nil, admin.Missing("there is no tenant %s", state.Quote(id))
	}
	return r.metricsOf(req.Context(), r.metrics, st, t, false), nil
}

// MetricsForTenant returns the report that a tenant has requested.
func (r *Reporter) MetricsForTenant(ctx context.Context, st *state.State, t *clusterpb.Tenant) Metrics {
	out := r.metricsOf(ctx, r.ownMetrics, st, t, true)
	out.Missing = nil
	return out
}

func (r *Reporter) metricsOf(ctx context.Context, call fanout.Call[metricsQuery, metricsAnswer], st *state.State, t *clusterpb.Tenant, own bool) Metrics {
	answers, missing := call.DoTogether(ctx, func(answering []string) metricsQuery { return metricsQuery{r.moment(answering), t.GetId(), own} })
	out := Metrics{Time: r.cfg.Now().UTC().Truncate(time.Millisecond), Missing: missing, Partial: len(missing) > 0}
	var records []*metricuse.Record
	isTracked := len(answers) >= len(st.Members())
	sums := map[string]*metricSum{}
	for _, a := range answers {
		out.addSizes(sums, a.Body.Sizes)
		out.Truncated = out.Truncated || a.Body.Truncated
		records = append(records, a.Body.Uses)
		isTracked = isTracked && a.Body.Uses != nil
	}
	list := seriesretention.Compile(t)
	out.Metrics = make([]Metric, 0, len(sums))
	for sum := range maps.Values(sums) {
		out.Metrics = append(out.Metrics, sum.metric(list))
	}
	slices.SortFunc(out.Metrics, func(a, b Metric) int {
		return cmp.Or(cmp.Compare(b.BytesPerDay, a.BytesPerDay), cmp.Compare(a.Name, b.Name))
	})
	out.Truncated = out.Truncated || len(out.Metrics) > maxReportedMetrics
	out.Metrics = out.Metrics[:min(len(out.Metrics), maxReportedMetrics)]
	uses := metricuse.Combine(records)
	if isTracked && uses.SinceMs <= out.Time.UnixMilli() {
		out.TrackedSince = time.UnixMilli(uses.SinceMs).UTC()
	}
	out.addUses(ctx, uses, st.RuleFiles(t.GetId()))
	return out
}

// metricSum is the size of a metric on several members.
type metricSum struct {
	census.MetricSize
	bytesPerDay, diskBytesPerDay float64
}

// addSizes adds one member's sizes to the sums. Members may have measured different times.
func (o *Metrics) addSizes(sums map[string]*metricSum, sizes tsdb.MetricSizes) {
	if len(sizes.Metrics) == 0 {
		return
	}
	start, end := time.UnixMilli(sizes.StartMs).UTC(), time.UnixMilli(sizes.EndMs).UTC()
	if o.Start.IsZero() || start.Before(o.Start) {
		o.Start = start
	}
	if end.After(o.End) {
		o.End = end
	}
	perDay := float64(state.Day) / float64(max(sizes.EndMs-sizes.StartMs, 1))
	for _, m := range sizes.Metrics {
		sum := cmp.Or(sums[m.Name], &metricSum{MetricSize: census.MetricSize{Name: m.Name}})
		sums[m.Name] = sum
		sum.Series += m.Series
		sum.Samples += m.Samples
		sum.Bytes += m.Bytes
		sum.Classes |= m.Classes
		sum.bytesPerDay += float64(m.Bytes) * perDay
		sum.diskBytesPerDay += float64(cmp.Or(m.PackedBytes, m.Bytes)) * perDay
	}
}

func (s *metricSum) metric(list seriesretention.List) Metric {
	plain := int64(math.Round(s.bytesPerDay))
	m := Metric{
		Name: s.Name, Series: s.Series, DiskBytesPerDay: int64(math.Round(s.diskBytesPerDay)), BucketBytesPerDay: plain, BytesPerDay: plain,
		BytesPerSample: math.Round(100*float64(s.Bytes)/float64(max(s.Samples, 1))) / 100, Keep: []string{},
	}
	for i, entry := range list {
		if keep := model.Duration(entry.Keep).String(); s.Classes&(2<<i) != 0 && !slices.Contains(m.Keep, keep) {
			m.Keep = append(m.Keep, keep)
		}
	}
	if s.Classes&1 != 0 {
		m.Keep = append(m.Keep, "default")
	}
	return m
}
