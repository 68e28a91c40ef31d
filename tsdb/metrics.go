package tsdb

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics are aggregated over all tenants. A registry per tenant would use more memory than an idle
// tenant does.
type metrics struct {
	appended       [outcomes]prometheus.Counter
	exemplars      [outcomes]prometheus.Counter
	zeroSamples    prometheus.Counter
	reads          prometheus.Counter
	cuts           prometheus.Counter
	cutFailures    prometheus.Counter
	retainFailures prometheus.Counter
	syncFailures   prometheus.Counter
	journalSyncs   prometheus.Counter
	openFailures   prometheus.Counter
	reliefs        prometheus.Counter
	droppedBlocks  prometheus.Counter
	droppedBytes   prometheus.Counter

	evictedSeries, evictions, evictionFailures, evictionSeconds prometheus.Counter

	packedBytes, unpackedBytes                        prometheus.Counter
	merges, mergedBlocks, mergeFailures, mergeSeconds prometheus.Counter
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
	m.appended = byOutcome("muster_tsdb_samples_total", "Samples sent to this node's storage, by append outcome.")
	m.exemplars = byOutcome("muster_tsdb_exemplars_total", "Exemplars sent to this node's storage, by append outcome.")
	m.zeroSamples = counter("muster_tsdb_zero_samples_total", "Zero samples stored at start timestamps.")
	m.reads = counter("muster_tsdb_reads_total", "Reads of this node's storage for queries, whichever node received the query.")
	m.cuts = counter("muster_tsdb_cuts_total", "Block time ranges compacted from a head, including ranges without samples.")
	m.cutFailures = counter("muster_tsdb_cut_failures_total", "Head compactions that failed.")
	m.retainFailures = counter("muster_tsdb_retention_failures_total", "Failures to check or delete a tenant's old blocks.")
	m.reliefs = counter("muster_tsdb_memory_compactions_total", "Early compactions of an in-order or out-of-order head because memory was short.")
	m.droppedBlocks = counter("muster_tsdb_dropped_blocks_total", "Blocks deleted early because the disk was nearly full or the size limit was exceeded.")
	m.droppedBytes = counter("muster_tsdb_dropped_bytes_total", "Size of the blocks that were deleted early for disk space.")
	m.merges = counter("muster_tsdb_merges_total", "Merges of old local blocks into one longer block.")
	m.packedBytes = counter("muster_tsdb_packed_bytes_total", "Plain bytes of the chunks that were written to packed blocks.")
	m.unpackedBytes = counter("muster_tsdb_unpackable_bytes_total", "Bytes of float chunks that packed blocks have kept as they are.")
	m.mergedBlocks = counter("muster_tsdb_merged_blocks_total", "Local blocks that merges have replaced.")
	m.mergeFailures = counter("muster_tsdb_merge_failures_total", "Failures to merge a tenant's local blocks, which stay readable.")
	m.mergeSeconds = counter("muster_tsdb_merge_seconds_total", "Total time spent merging local blocks, including pauses, in seconds.")
	m.syncFailures = counter("muster_tsdb_sync_failures_total", "Failed syncs of the journal, and periodic fsync rounds that failed for at least one WAL or write-behind log.")
	m.journalSyncs = counter("muster_tsdb_journal_syncs_total", "Syncs of the journal, each of which makes the waiting writes of all tenants durable.")
	m.openFailures = counter("muster_tsdb_open_failures_total", "Failed attempts to open a tenant's TSDB.")
	m.evictedSeries = counter("muster_tsdb_letgo_series_total", "Series compacted out of a head early because their slots moved to another node.")
	m.evictions = counter("muster_tsdb_letgo_runs_total", "Evictions of moved series from a tenant's head.")
	m.evictionFailures = counter("muster_tsdb_letgo_failures_total", "Evictions of moved series that failed, including failed searches for such series.")
	m.evictionSeconds = counter("muster_tsdb_letgo_seconds_total", "Total time spent evicting moved series, in seconds.")
	f.NewCounterFunc(prometheus.CounterOpts{
		Name: "muster_tsdb_late_samples_total", Help: "Out-of-order samples accepted; every replica counts the samples that it stores.",
	}, func() float64 { return float64(d.LateSamples()) })
	gauge("muster_tsdb_size_bytes", "Size of all tenants' blocks and WALs when they were last measured.", func() float64 { size, _ := d.Space().measured(); return float64(size) })
	gauge("muster_tsdb_size_limit_bytes", "Value of --tsdb.retention.size; 0 if there is no limit.", func() float64 { return float64(d.cfg.MaxBytes) })
	gauge("muster_tsdb_tenants", "Tenants served by this node.", func() float64 { return float64(len(d.all())) })
	gauge("muster_tsdb_open_tenants", "Tenants whose TSDB is open.", func() float64 { return float64(d.Usage().openTenants()) })
	gauge("muster_tsdb_damaged_blocks", "Damaged blocks that are quarantined on this node's disk.", func() float64 { return float64(len(d.DamagedBlocks())) })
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
		} else if o == MetricLimit {
			n[SeriesLimit]++
		}
	}
	for o, n := range n {
		if n > 0 {
			to[o].Add(float64(n))
		}
	}
}
