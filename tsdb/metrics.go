package tsdb

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics of all tenants together. A registry for each would cost more than an idle tenant
// does.
type metrics struct {
	appended       [outcomes]prometheus.Counter
	exemplars      [outcomes]prometheus.Counter
	zeroSamples    prometheus.Counter
	cuts           prometheus.Counter
	cutFailures    prometheus.Counter
	retainFailures prometheus.Counter
	syncFailures   prometheus.Counter
	openFailures   prometheus.Counter

	evictedSeries, evictions, evictionFailures, evictionSeconds prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, d *DB) *metrics {
	m, f := &metrics{}, promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	byOutcome := func(name, help string) (all [outcomes]prometheus.Counter) {
		vec := f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"outcome"})
		for o := range outcomes {
			all[o] = vec.WithLabelValues(o.String())
		}
		return all
	}
	gauge := func(name, help string, value func() float64) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
	}
	m.appended = byOutcome("muster_tsdb_samples_total", "Samples given to this store, by what became of them.")
	m.exemplars = byOutcome("muster_tsdb_exemplars_total", "Exemplars given to this store, by what became of them.")
	m.zeroSamples = counter("muster_tsdb_zero_samples_total", "Samples of 0 that were stored at start timestamps.")
	m.cuts = counter("muster_tsdb_cuts_total", "Windows cut from a head, those without samples included.")
	m.cutFailures = counter("muster_tsdb_cut_failures_total", "Cuts of a head into blocks that failed.")
	m.retainFailures = counter("muster_tsdb_retention_failures_total", "Deletions of old blocks that failed.")
	m.syncFailures = counter("muster_tsdb_sync_failures_total", "Rounds in which some log could not be synced.")
	m.openFailures = counter("muster_tsdb_open_failures_total", "Openings of a tenant that failed.")
	m.evictedSeries = counter("muster_tsdb_letgo_series_total", "Series compacted out of a head early because their slots moved away.")
	m.evictions = counter("muster_tsdb_letgo_runs_total", "Times that a tenant's moved series were compacted out of its head.")
	m.evictionFailures = counter("muster_tsdb_letgo_failures_total", "Such times, or the search before, that failed.")
	m.evictionSeconds = counter("muster_tsdb_letgo_seconds_total", "Time that it took.")
	f.NewCounterFunc(prometheus.CounterOpts{
		Name: "muster_tsdb_late_samples_total", Help: "Samples that were out of order and accepted; each replica counts its copy.",
	}, func() float64 { return float64(d.LateSamples()) })
	gauge("muster_tsdb_tenants", "Tenants that are served.", func() float64 { return float64(len(d.all())) })
	gauge("muster_tsdb_open_tenants", "Tenants that are open.", func() float64 { return float64(d.Usage().openTenants()) })
	gauge("muster_tsdb_damaged_blocks", "Damaged blocks on this disk, which are not read.", func() float64 { return float64(len(d.DamagedBlocks())) })
	gauge("muster_tsdb_head_series", "Series in the heads of all tenants.", func() float64 { return float64(d.HeadSeries()) })
	return m
}

func (m *metrics) count(out []Outcome)          { countByOutcome(out, &m.appended) }
func (m *metrics) countExemplars(out []Outcome) { countByOutcome(out, &m.exemplars) }

func countByOutcome(out []Outcome, to *[outcomes]prometheus.Counter) {
	var n [outcomes]int
	for _, o := range out {
		if o < outcomes {
			n[o]++
		}
	}
	for o, n := range n {
		if n > 0 {
			to[o].Add(float64(n))
		}
	}
}
