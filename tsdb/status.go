package tsdb

import (
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// Status of a tenant, from which readers see whether an answer is complete.
type Status struct {
	// Replayed says that all samples in the directory can be read.
	Replayed bool
	// Gaps are times in which acknowledged samples may have been lost.
	Gaps []Interval
	// Opening is a random number that identifies this opening; 0 while the tenant is not
	// open.
	Opening uint64
	// MinTime is the time of the oldest sample, in ms: math.MaxInt64 if there is none,
	// math.MinInt64 while it is unknown.
	MinTime int64
}

// WithGapsOf adds the gaps of an earlier status: a read that began in between may lack their samples,
// even if they have ended since.
func (s Status) WithGapsOf(earlier Status) Status {
	for _, g := range earlier.Gaps {
		s.Gaps = AddGap(s.Gaps, g)
	}
	return s
}

// Status of a key. One that is not served is not replayed.
func (d *DB) Status(key Key) Status {
	t, err := d.findAny(key)
	if err != nil {
		return Status{MinTime: math.MinInt64}
	}
	s := Status{Gaps: d.state.gapsOf(key), MinTime: math.MinInt64}
	if left, idle := t.idleBlocks(); idle {
		_, s.MinTime = t.archive.size()
		for _, b := range left {
			s.MinTime = min(s.MinTime, b.mint)
		}
		s.Replayed = true
		return s
	}
	e := t.peek()
	if e == nil {
		if t.empty() {
			s.Replayed, s.MinTime = true, math.MaxInt64
		}
		return s
	}
	defer t.release(e)
	s.Replayed, s.Opening, s.MinTime = true, e.opening, e.minTime()
	return s
}

// empty reports whether there is nothing to replay: the tenant has no directory, and none
// is being made.
func (t *tenant) empty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.engine == nil && !t.opening && !t.exists()
}

func (e *engine) minTime() int64 {
	head := e.db.Head()
	_, oldest := e.archive.size()
	if head.NumSeries() > 0 {
		oldest = min(oldest, head.MinTime(), head.MinOOOTime())
	}
	for _, b := range e.db.Blocks() {
		oldest = min(oldest, b.MinTime())
	}
	return oldest
}

func blockCount(e *engine) int {
	archived, _ := e.archive.size()
	return archived + len(e.db.Blocks())
}

// A ClosedTenant could not be opened, so that its samples are refused.
type ClosedTenant struct {
	Tenant string
	Cause  error
}

// ClosedTenants lists the tenants that could not be opened, by name.
func (d *DB) ClosedTenants() (out []ClosedTenant) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for key, cause := range d.failed.Range {
		if t, _ := key.(*tenant); d.tenants[t.key.Tenant] == t {
			err, _ := cause.(error)
			out = append(out, ClosedTenant{t.key.Tenant, err})
		} else {
			d.failed.Delete(key) // it was deleted or replaced
		}
	}
	slices.SortFunc(out, func(a, b ClosedTenant) int { return strings.Compare(a.Tenant, b.Tenant) })
	return out
}

// setFailed notes why the tenant is closed; nil: it is not. The caller holds mu.
func (t *tenant) setFailed(err error) {
	if t.failed = err; err != nil {
		t.d.failed.Store(t, err)
	} else {
		t.d.failed.Delete(t)
	}
}

// Path is the directory of key, whether it exists or not. Its newest blocks are
// subdirectories named by their ULID; BlocksIn lists all.
func (d *DB) Path(key Key) string { return filepath.Join(d.cfg.Dir, key.String()) }

// Series is the number of series in the head of key; 0 while it is not open.
func (d *DB) Series(key Key) (n uint64) {
	d.ifOpen(key, func(e *engine) { n = e.db.Head().NumSeries() })
	return n
}

// HeadSeries is the number of series in all heads. It takes the same time for any number of
// tenants.
func (d *DB) HeadSeries() uint64 { return uint64(max(d.cfg.series.Load(), 0)) }

// HeadStats returns the metrics, labels and values of key with most series in the head, at
// most limit of each; nil while it is not open. Prometheus keeps the result for half a minute.
func (d *DB) HeadStats(key Key, limit int) (stats *promtsdb.Stats) {
	d.ifOpen(key, func(e *engine) { stats = e.db.Head().Stats(model.MetricNameLabel, limit) })
	return stats
}
