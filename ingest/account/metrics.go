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

// metrics of the write path. Names that begin with thanos_ or http_ are those that Thanos'
// dashboards and alerts for receivers use.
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
	waits            *prometheus.CounterVec
	grouped          *prometheus.CounterVec

	OTLPWarnings *prometheus.CounterVec // by category

	mu      sync.Mutex
	tenants map[string]bool // that have metrics of their own
	timed   map[string]bool // that have a histogram of their own
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{tenants: map[string]bool{}, timed: map[string]bool{}}
	f := promauto.With(reg)
	// Existing dashboards may still query it.
	f.NewGauge(prometheus.GaugeOpts{
		Name: "muster_ingest_gives_way", Help: "Always 0: no tenant's writes run at a lower priority than others'.",
	})
	m.registerRequests(f)
	m.registerSamples(f)
	return m
}

// registerRequests registers the metrics about requests as a whole.
func (m *metrics) registerRequests(f promauto.Factory) {
	m.Inflight = f.NewGauge(prometheus.GaugeOpts{
		Name: "muster_ingest_inflight_requests", Help: "Writes that are being served.",
	})
	m.requests = f.NewCounterVec(prometheus.CounterOpts{
		Name: "http_requests_total", Help: "Writes answered.", ConstLabels: receiveHandler,
	}, []string{"code", "method", "tenant"})
	m.seconds = f.NewHistogramVec(prometheus.HistogramOpts{
		Name: "http_request_duration_seconds", ConstLabels: receiveHandler,
		Help:    "Time that writes took. Tenants beyond the first 100 of a node are counted together, without a name.",
		Buckets: WriteBounds(),
	}, []string{"code", "method", "tenant"})
	m.size = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "http_request_size_bytes", Help: "Bytes of writes as they came.", ConstLabels: receiveHandler,
	}, []string{"code", "method", "tenant"})
	m.samples = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "thanos_receive_write_samples", Help: "Samples of a write.",
	}, []string{"code", "tenant"})
	m.series = f.NewSummaryVec(prometheus.SummaryOpts{
		Name: "thanos_receive_write_timeseries", Help: "Series of a write.",
	}, []string{"code", "tenant"})
	m.served = f.NewGaugeVec(prometheus.GaugeOpts{
		Name: "http_inflight_requests", Help: "Writes of a tenant that are being served.", ConstLabels: receiveHandler,
	}, []string{"method", "tenant"})
	m.overRate = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_requests_limited_total", Help: "Writes refused as a whole (429) because their tenant is over a limit of a second.",
	}, []string{"tenant", "limit"})
	m.waits = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ha_waiting_requests_total", Help: "Writes of standbys that were told to come again (503). They are no failures, and not in http_requests_total.",
	}, []string{"tenant"})
}

// registerSamples registers the metrics about samples, exemplars and metadata.
func (m *metrics) registerSamples(f promauto.Factory) {
	m.accepted = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_acknowledged_total", Help: "Samples that a quorum holds.",
	}, []string{"tenant"})
	m.refused = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_refused_total", Help: "Samples that can never be stored.",
	}, []string{"tenant", "reason"})
	m.deferred = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_samples_deferred_total", Help: "Samples whose senders were asked to send them again.",
	}, []string{"tenant"})
	m.replications = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_replications_total", Help: "Writes that did or did not reach their quorum.",
	}, []string{"result"})
	m.limited = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_head_series_limited_requests_total", Help: "Writes of which some series were refused because active_series was reached.",
	}, []string{"tenant"})
	m.relabel = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_relabel_dropped_samples_total", Help: "Samples that their tenant's relabelling rules dropped.",
	}, []string{"tenant"})
	m.grouped = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ha_samples_total",
		Help: "Samples of a tenant with ha that are not simply stored: covered (not stored, another sender's sample is), standby (of a standby, stored), " +
			"incomplete_labels and beyond_bounds (stored as they came: they have only some of the labels, or there are too many groups or too long names).",
	}, []string{"tenant", "outcome"})
	m.OTLPWarnings = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_otlp_warnings_total", Help: "What was stored otherwise than an OTLP sender may think, by category.",
	}, []string{"category"})
	m.exemplars = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_exemplars_acknowledged_total", Help: "Exemplars that a quorum holds.",
	}, []string{"tenant"})
	m.refusedExemplars = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_exemplars_refused_total", Help: "Exemplars that were not stored by a quorum and do not come again; their samples are judged without them.",
	}, []string{"tenant", "reason"})
	m.metadata = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_metadata_total", Help: "Descriptions of metric families that came with writes, by what became of them: known (a quorum has it), stored, failed (it comes again), refused (too long, or not UTF-8), ignored (a node of an older release is a member).",
	}, []string{"outcome"})
}

var receiveHandler = prometheus.Labels{"handler": "receive"}

func (m *metrics) answered(q *Request, status int, took time.Duration) {
	tenant := q.Tenant
	if !q.Known {
		tenant = "" // a sender can invent any name
	}
	timed := m.Remember(tenant)
	if q.Result.OnlyWaits() {
		m.waits.WithLabelValues(tenant).Inc()
		return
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

// written counts the samples and exemplars of a write, except those refused for good.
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
	if r.Samples > 0 { // else they come again
		refused("no quorum", r.DeferredExemplars)
	}
	refused("a node of an older release is a member", r.IgnoredExemplars)
}

// HACounts counts the samples of a write that are not of a preferred sender.
type HACounts struct {
	// Covered samples are not stored because of another sender's. Standby counts the stored samples of standbys.
	Covered, Standby int
	// Incomplete and BeyondBounds are stored as they came.
	Incomplete, BeyondBounds int
}

// countGrouped counts the samples of a write of a tenant with ha.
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

// Described counts the metadata of a request that is not stored: what is known already, or cannot be.
func (m *metrics) Described(b *wire.Batch) {
	m.Metadata("known", b.Metadata-len(b.Descriptions.Series))
	m.Metadata("refused", b.RefusedMetadata)
	m.Metadata("ignored", b.IgnoredMetadata)
}

// Metadata counts descriptions of metric families by what became of them.
func (m *metrics) Metadata(outcome string, n int) {
	if n > 0 {
		m.metadata.WithLabelValues(outcome).Add(float64(n))
	}
}

// timedTenants is how many tenants have a histogram of their own. A histogram takes ten times
// the memory of a counter, and a node may have ten thousand tenants.
const timedTenants = 100

// Remember notes that the tenant has metrics, and returns the label for its histogram.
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

// Serving counts a request of a tenant until end is called.
func (m *metrics) Serving(tenant string) (end func()) {
	g := m.served.WithLabelValues("post", tenant)
	g.Inc()
	return g.Dec
}

// sweep removes the metrics of tenants that are gone.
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
			m.waits, m.grouped,
		} {
			v.DeletePartialMatch(of)
		}
	}
}
