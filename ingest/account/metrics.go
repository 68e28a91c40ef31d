package account

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// metrics holds the metrics of the write path. Metrics whose names start with thanos_ or http_ are
// used by the dashboards and alerts for Thanos Receive.
type metrics struct {
	Inflight         prometheus.Gauge // requests that are being served
	requests         *prometheus.CounterVec
	seconds          *prometheus.HistogramVec
	size             *prometheus.SummaryVec
	samples          *prometheus.SummaryVec
	series           *prometheus.SummaryVec
	accepted         *prometheus.CounterVec
	refused          *prometheus.CounterVec
	deferred         *prometheus.CounterVec
	limited          *prometheus.CounterVec
	replications     *prometheus.CounterVec
	served           *prometheus.GaugeVec
	relabel          *prometheus.CounterVec
	exemplars        *prometheus.CounterVec
	refusedExemplars *prometheus.CounterVec
	metadata         *prometheus.CounterVec
	overRate         *prometheus.CounterVec
	throttled        *prometheus.CounterVec
	untrusted        prometheus.Counter
	waits            *prometheus.CounterVec
	grouped          *prometheus.CounterVec

	OTLPWarnings *prometheus.CounterVec // OTLP conversion warnings, by category

	mu      sync.Mutex
	tenants map[string]bool // tenants that have per-tenant metrics
	timed   map[string]bool // tenants that have their own latency histogram
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{tenants: map[string]bool{}, timed: map[string]bool{}}
	f := promauto.With(reg)
	m.registerRequests(f)
	m.registerSamples(f)
	return m
}

// registerRequests registers the request-level metrics.
func (m *metrics) registerRequests(f promauto.Factory) {
	m.Inflight = f.NewGauge(prometheus.GaugeOpts{
		Name: "muster_ingest_inflight_requests", Help: "Write requests currently being served.",
	})
	m.requests = f.NewCounterVec(prometheus.CounterOpts{
		Name: "http_requests_total", ConstLabels: receiveHandler,
		Help: "Completed write requests. A rate-limited request has the code 429, also if its sender got 503.",
	}, []string{"code", "method", "tenant"})
	m.seconds = f.NewHistogramVec(prometheus.HistogramOpts{
		Name: "http_request_duration_seconds", ConstLabels: receiveHandler,
		Help:    "Duration of write requests. Tenants beyond the first 100 on a node share an empty tenant label.",
		Buckets: WriteBounds(),
	}, []string{"code", "method", "tenant"})
	m.size = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "http_request_size_bytes", Help: "Size of write request bodies before decompression.", ConstLabels: receiveHandler,
	}, []string{"code", "method", "tenant"})
	m.samples = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "thanos_receive_write_samples", Help: "Number of samples per write request.",
	}, []string{"code", "tenant"})
	m.series = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "thanos_receive_write_timeseries", Help: "Number of series per write request.",
	}, []string{"code", "tenant"})
	m.served = f.NewGaugeVec(prometheus.GaugeOpts{
		Name: "http_inflight_requests", Help: "Write requests currently being served, by tenant.", ConstLabels: receiveHandler,
	}, []string{"method", "tenant"})
	m.overRate = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_requests_limited_total", Help: "Write requests that must be retried because their tenant exceeded a rate limit.",
	}, []string{"tenant", "limit"})
	m.throttled = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_requests_throttled_total", Help: "Write requests that got 503 because their tenant is throttled. They are also counted in http_requests_total.",
	}, []string{"tenant"})
	m.untrusted = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_requests_untrusted_total", Help: "Write requests that got 503 because their address is not trusted. They are not counted in http_requests_total.",
	})
	m.waits = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ha_waiting_requests_total", Help: "Write requests from HA standby senders that were asked to retry later (503). They are not failures and are not counted in http_requests_total.",
	}, []string{"tenant"})
}

// registerSamples registers the metrics about samples, exemplars and metadata.
func (m *metrics) registerSamples(f promauto.Factory) {
	m.accepted = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_acknowledged_total", Help: "Samples stored by a quorum of replicas.",
	}, []string{"tenant"})
	m.refused = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_refused_total", Help: "Samples that were refused permanently.",
	}, []string{"tenant", "reason"})
	m.deferred = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_deferred_total", Help: "Samples that the sender was asked to retry.",
	}, []string{"tenant"})
	m.replications = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_replications_total", Help: "Replicated writes, by whether they reached a quorum.",
	}, []string{"result"})
	m.limited = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_head_series_limited_requests_total", Help: "Write requests in which series were refused because the active_series limit was reached.",
	}, []string{"tenant"})
	m.relabel = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_relabel_dropped_samples_total", Help: "Samples dropped by the tenant's relabelling rules.",
	}, []string{"tenant"})
	m.grouped = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ha_samples_total",
		Help: "Samples of HA senders, by deduplication outcome: covered (dropped as a duplicate of another sender's sample), standby (stored from a standby sender), " +
			"incomplete_labels (stored unchanged because some HA labels are missing), beyond_bounds (stored unchanged because there are too many groups or a name is too long).",
	}, []string{"tenant", "outcome"})
	m.OTLPWarnings = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_otlp_warnings_total", Help: "Warnings from OTLP conversion about data that was stored differently than the sender may expect, by category.",
	}, []string{"category"})
	m.exemplars = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_exemplars_acknowledged_total", Help: "Exemplars stored by a quorum of replicas.",
	}, []string{"tenant"})
	m.refusedExemplars = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_exemplars_refused_total", Help: "Exemplars that were not stored by a quorum and will not be retried. Their samples are not affected.",
	}, []string{"tenant", "reason"})
	m.metadata = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_metadata_total", Help: "Metric metadata entries received, by outcome: known (already stored by a quorum), stored, failed (stored when it is next sent), refused (too long or not UTF-8).",
	}, []string{"outcome"})
}

var receiveHandler = prometheus.Labels{"handler": "receive"}

func (m *metrics) answered(q *Request, status int, took time.Duration) {
	tenant := q.Tenant
	if !q.Known {
		tenant = "" // use an empty label for unknown tenants, because a sender can make up any name
	}
	timed := m.Remember(tenant)
	if q.Result.OnlyWaits() {
		m.waits.WithLabelValues(tenant).Inc()
		return
	}
	if q.Throttled {
		m.throttled.WithLabelValues(tenant).Inc()
	}
	code := strconv.Itoa(status)
	m.requests.WithLabelValues(code, "post", tenant).Inc()
	m.seconds.WithLabelValues(code, "post", timed).Observe(took.Seconds())
	if q.Bytes > 0 {
		m.size.WithLabelValues(code, "post", tenant).Observe(float64(q.Bytes))
		m.samples.WithLabelValues(code, tenant).Observe(float64(q.Samples))
		m.series.WithLabelValues(code, tenant).Observe(float64(q.Series))
	}
}

// written counts the samples and exemplars of a write, except for permanently refused samples.
func (m *metrics) written(tenant string, r *Result) {
	m.accepted.WithLabelValues(tenant).Add(float64(r.Stored))
	if r.Deferred > 0 {
		m.deferred.WithLabelValues(tenant).Add(float64(r.Deferred))
		m.replications.WithLabelValues("error").Inc()
	} else {
		m.replications.WithLabelValues("success").Inc()
	}
	if slices.ContainsFunc(r.Refusals, func(one Reason) bool { return one.Kind == byReplicas[peerpb.Outcome_SERIES_LIMIT].text }) {
		m.limited.WithLabelValues(tenant).Inc()
	}
	if r.Exemplars > 0 {
		m.exemplars.WithLabelValues(tenant).Add(float64(r.Exemplars))
	}
	refused := func(why string, n int) {
		if n > 0 {
			m.refusedExemplars.WithLabelValues(tenant, why).Add(float64(n))
		}
	}
	for _, one := range r.ExemplarRefusals {
		refused(one.Kind, one.Count)
	}
	if r.Samples > 0 { // if the request has no samples, exemplars without a quorum are retried by the sender rather than refused
		refused("no quorum", r.DeferredExemplars)
	}
	refused("without a value, or of an OTLP gauge", r.IgnoredExemplars)
}

// HACounts counts the samples of a write by their HA deduplication outcome. Samples stored from a
// preferred sender are not counted.
type HACounts struct {
	// Covered counts the samples dropped as duplicates of another sender's samples. Standby counts
	// the samples stored from standbys.
	Covered, Standby int
	// Incomplete and BeyondBounds count samples that were stored without deduplication, because
	// some HA labels were missing or a limit on groups or names was exceeded.
	Incomplete, BeyondBounds int
}

// countGrouped counts the deduplication outcomes of a write to a tenant with HA enabled.
func (m *metrics) countGrouped(tenant string, c HACounts) {
	m.Remember(tenant)
	count := func(outcome string, n int) {
		if n > 0 {
			m.grouped.WithLabelValues(tenant, outcome).Add(float64(n))
		}
	}
	count("covered", c.Covered)
	count("standby", c.Standby)
	count("incomplete_labels", c.Incomplete)
	count("beyond_bounds", c.BeyondBounds)
}

// Described counts the metric metadata of a request that is not stored because it is already known or invalid.
func (m *metrics) Described(b *wire.Batch) {
	m.Metadata("known", b.Metadata-len(b.Descriptions.Series))
	m.Metadata("refused", b.RefusedMetadata)
}

// Metadata counts n metadata entries with the given outcome.
func (m *metrics) Metadata(outcome string, n int) {
	if n > 0 {
		m.metadata.WithLabelValues(outcome).Add(float64(n))
	}
}

// timedTenants is the number of tenants that get their own latency histogram. A histogram uses ten
// times the memory of a counter, and a node may have ten thousand tenants.
const timedTenants = 100

// Remember records that a tenant has metrics, so that they are removed when the tenant is deleted.
// It returns the tenant label for the latency histogram, which is "" if too many tenants already
// have their own histogram.
func (m *metrics) Remember(tenant string) (timed string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.tenants[tenant] = true
	if tenant == "" || (!m.timed[tenant] && len(m.timed) >= timedTenants) {
		return ""
	}
	m.timed[tenant] = true
	return tenant
}

// Serving counts a tenant's request as in flight until the returned function is called.
func (m *metrics) Serving(tenant string) (end func()) {
	g := m.served.WithLabelValues("post", tenant)
	g.Inc()
	return g.Dec
}

// sweep removes the metrics of tenants that no longer exist.
func (m *metrics) sweep(known func(string) bool) {
	m.mu.Lock()
	var gone []string
	for t := range m.tenants {
		if t != "" && !known(t) {
			gone = append(gone, t)
			delete(m.tenants, t)
			delete(m.timed, t)
		}
	}
	m.mu.Unlock()
	for _, t := range gone {
		of := prometheus.Labels{"tenant": t}
		for _, v := range []interface{ DeletePartialMatch(prometheus.Labels) int }{
			m.requests, m.seconds, m.size, m.samples, m.series, m.accepted, m.refused, m.deferred, m.limited, m.served, m.relabel, m.overRate, m.exemplars, m.refusedExemplars,
			m.waits, m.grouped, m.throttled,
		} {
			v.DeletePartialMatch(of)
		}
	}
}
