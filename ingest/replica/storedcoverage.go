package replica

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

const (
	// lookback is the longest usable scrape interval in milliseconds: Prometheus' default lookback.
	lookback = 5 * 60_000
	// storedReach is how far before and after a sample's timestamp the stored samples are read to
	// check whether it is an HA duplicate.
	storedReach = 2 * lookback
)

// storedBatch is the number of series read at once. It limits the memory for their timestamps, and
// how long the tenant's writes are blocked.
const storedBatch = 256

// unsureSeries is a series whose HA duplicate checks cannot be decided from the in-memory records,
// so that its stored samples must be read.
type unsureSeries struct {
	labels []byte // encoded labels of the series, pointing into the share's buffer
	memory seriesCoverage
	open   []openQuestion
}

// openQuestion is an HA duplicate check that needs the stored samples, and the index of its outcome
// in the response.
type openQuestion struct {
	question
	index int
}

// consultStored reads this node's stored samples to decide the HA duplicate checks that the
// in-memory records could not decide, and corrects their outcomes.
func (rep *Replica) consultStored(ctx context.Context, s *peerpb.Share, unsure []unsureSeries, out []peerpb.Outcome) error {
	for batch := range slices.Chunk(unsure, storedBatch) {
		series, mint, maxt := make([][]byte, len(batch)), int64(math.MaxInt64), int64(math.MinInt64)
		for k := range batch {
			if series[k] = batch[k].labels; !wire.WellFormed(series[k]) {
				return fmt.Errorf("%w: invalid label encoding", wire.ErrFrame)
			}
			from, to := batch[k].span()
			mint, maxt = min(mint, from), max(maxt, to)
		}
		times := make([][]int64, len(batch))
		var failed error
		err := rep.cfg.Storage.ReadSeries(ctx, s.Tenant, s.Incarnation, series, mint, maxt, func(k int, it chunkenc.Iterator) {
			times[k] = batch[k].appendTimes(times[k], it)
			failed = cmp.Or(failed, it.Err())
		})
		if err = cmp.Or(err, failed); err != nil {
			return err
		}
		for k := range batch {
			slices.Sort(times[k])
			batch[k].judge(slices.Compact(times[k]), out)
		}
	}
	return nil
}

// span returns the time range of the stored samples that can affect the series' duplicate checks.
func (u *unsureSeries) span() (from, to int64) {
	from, to = math.MaxInt64, math.MinInt64
	for k := range u.open {
		from, to = min(from, u.open[k].t), max(to, u.open[k].t)
	}
	return from - storedReach, to + storedReach
}

// appendTimes appends the timestamps of stored samples, except for stale markers and samples that
// are known to come from the HA sender that is being checked.
func (u *unsureSeries) appendTimes(times []int64, it chunkenc.Iterator) []int64 {
	from, to := u.span()
	var h *histogram.FloatHistogram
	for kind := it.Seek(from); kind != chunkenc.ValNone && it.AtT() <= to; kind = it.Next() {
		var t int64
		var v float64
		if kind == chunkenc.ValFloat {
			t, v = it.At()
		} else {
			t, h = it.AtFloatHistogram(h)
			v = h.Sum
		}
		own := slices.ContainsFunc(u.memory.runs[:], func(r run) bool { return r.sender == u.open[0].ID && r.first() <= t && t <= r.to })
		if !own && !value.IsStaleNaN(v) {
			times = append(times, t)
		}
	}
	return times
}

// judge decides a series' HA duplicate checks from the sorted timestamps of its stored samples,
// using the same rules as seriesCoverage.judge.
func (u *unsureSeries) judge(times []int64, out []peerpb.Outcome) {
	likely, mayBeGap := medianSpacing(times)
	interval := likely
	if mayBeGap {
		interval = usualInterval
	}
	if known := u.memory.usual(0); known != 0 {
		likely, interval = min(known, cmp.Or(likely, known)), min(known, cmp.Or(interval, known))
	}
	for k := range u.open {
		q := &u.open[k]
		next, _ := slices.BinarySearch(times, q.t)
		switch {
		case next < len(times):
			if times[next]-q.t <= margin(interval) ||
				next > 0 && (q.t-times[next-1] <= margin(interval) || !isGap(times[next]-times[next-1], interval)) {
				out[q.index] = peerpb.Outcome_STORED
			}
		case next == 0 || q.Preferred: // no earlier sample is stored, or the earlier samples may be from the preferred sender that is being checked
		case q.t-times[next-1] <= margin(interval) && !q.Marker:
			out[q.index] = peerpb.Outcome_STORED
		case !q.isDue(times[next-1], likely):
			out[q.index] = peerpb.Outcome_SENDER_NOT_DUE
		case q.t-times[next-1] <= lookback && out[q.index] == peerpb.Outcome_SENDER_ABSENT: // the preferred sender may have sent the previous stored sample
			out[q.index] = peerpb.Outcome_NOT_COVERED
		}
	}
}

// medianSpacing returns the median distance between sorted timestamps, or 0 if there are fewer than
// two. It also reports whether the median may span missed scrapes, which is the case if it exceeds
// longInterval and no other distance is similar.
func medianSpacing(times []int64) (median int64, mayBeGap bool) {
	if len(times) < 2 {
		return 0, false
	}
	spacings := make([]int64, len(times)-1)
	for k := range spacings {
		spacings[k] = times[k+1] - times[k]
	}
	slices.Sort(spacings)
	k := (len(spacings) - 1) / 2
	median = spacings[k]
	repeated := k > 0 && !isGap(median, spacings[k-1]) || k+1 < len(spacings) && !isGap(spacings[k+1], median)
	return median, median > longInterval*21/20 && !repeated
}
