package tsdb

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

// deletedFilter finds the samples of a share that arrive after their deletion.
type deletedFilter struct {
	engine *engine
	set    deleted.Set
	maxt   int64 // newer samples, such as live writes, need no check
}

// newDeletedFilter returns the filter for one share. The caller holds the writing lock.
func newDeletedFilter(e *engine) deletedFilter {
	f := deletedFilter{e, e.cfg.Deletions(e.key), math.MinInt64}
	for i := range f.set {
		f.maxt = max(f.maxt, f.set[i].MaxTime)
	}
	return f
}

// discards reports whether a final deletion covers a sample, which is then acknowledged without being stored.
// A sample of a pending deletion is stored, and causes another eviction.
func (f *deletedFilter) discards(series []byte, t int64) bool {
	return t <= f.maxt && f.check(series, t)
}

func (f *deletedFilter) check(series []byte, t int64) bool {
	var ls labels.Labels // decoded only if a record includes the time
	for i := range f.set {
		r := &f.set[i]
		if t < r.MinTime || r.MaxTime < t {
			continue
		}
		if ls.IsEmpty() {
			var valid bool
			if ls, valid = keepLabels(string(series)); !valid {
				return false
			}
		}
		if r.Matches(ls) {
			if r.Final != 0 {
				return true
			}
			f.engine.deletedEvictions.again.Store(true)
		}
	}
	return false
}
