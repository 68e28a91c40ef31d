package quorum

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/wire"
)

// result summarizes the per-sample results of a write as an account.Result.
func (w *write) result() *account.Result {
	b, sum := w.Batch, w.quorum.sum()
	r := account.OnArrival(b, w.Tenant.TooOld(b))
	r.Samples, r.Stored, r.Histograms, r.Deferred = r.Samples+b.Samples, sum.stored, sum.histograms, sum.deferred
	r.Exemplars, r.DeferredExemplars = sum.exemplars, sum.deferredExemplars
	r.EachRefused = w.quorum.eachRefused
	for class, n := range sum.refusedExemplars {
		if n > 0 {
			r.RefuseExemplars(account.ExemplarsByReplicas(refusalClasses[class], n, w.firstExemplar(class)))
		}
	}
	for class, n := range sum.refused {
		if n > 0 {
			why := account.ByReplicas(refusalClasses[class], n, b.Text(b.Series[sum.first[class]]), w.Tenant.Limits.ActiveSeries)
			if class == conflict {
				why.At = w.conflictTime(sum.first[class])
			}
			r.Refuse(why)
		}
	}
	if len(sum.overMetric) > 0 {
		r.Refuse(w.metricLimitReason(sum.overMetric))
	}
	r.OverSeriesLimit = sum.refused[seriesLimit] + len(sum.overMetric)
	if deferred := cmp.Or(sum.deferred, sum.deferredExemplars); deferred > 0 {
		first := b.Text(b.Series[sum.firstDeferred])
		for _, text := range slices.SortedFunc(maps.Keys(w.failures), func(a, b string) int { return cmp.Or(w.failures[b]-w.failures[a], strings.Compare(a, b)) }) {
			r.Deferrals = append(r.Deferrals, account.Reason{Text: text, Count: deferred, Series: first})
		}
	}
	return r
}

// metricLimitReason returns the reason for the samples that limits per metric have refused, given the series of each. It
// names the metric with the most samples.
func (w *write) metricLimitReason(refused []uint32) account.Reason {
	b, samples := w.Batch, map[string]int{}
	var most string
	for _, n := range refused {
		name := b.Metric(b.Series[n])
		samples[name]++
		if samples[name] > samples[most] {
			most = name
		}
	}
	first := slices.IndexFunc(refused, func(n uint32) bool { return b.Metric(b.Series[n]) == most })
	full := account.FullMetric{Tenant: w.ID, Name: most, Others: len(samples) - 1, Limits: w.Tenant.Limits.SeriesPerMetric, Bound: w.Bound}
	return full.Reason(len(refused), b.Text(b.Series[refused[first]]))
}

// firstExemplar returns the formatted series of the first exemplar that was refused for the given
// reason, an index in refusalClasses.
func (w *write) firstExemplar(class int) (text string) {
	for n, s := range w.Batch.Series {
		if w.Batch.Kind(s) != wire.Exemplars {
			continue
		}
		w.quorum.eachSample(uint32(n), func(v *sampleVotes) {
			if text == "" && v.verdict == refused && mostFrequent(v.refused) == class {
				text = w.Batch.Text(s)
			}
		})
	}
	return text
}

// conflictTime returns the formatted timestamp of the first sample of series n that conflicts with
// a stored value.
func (w *write) conflictTime(n uint32) string {
	s := w.Batch.Series[n]
	r := wire.NewReader(w.Batch.Frame(s))
	r.Next()
	for k := s.First; k < s.First+s.Samples; k++ {
		if t, ok := r.Time(); ok && w.quorum.samples[k].verdict == refused {
			return account.AtTime(t)
		}
	}
	return ""
}
