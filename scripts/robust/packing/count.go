package packing

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

func sentValue(series, round int) float64 { return float64(series + round*(1+series%97)) }

func (r *run) countOld(ctx context.Context) error {
	return r.compare(ctx, "old", r.day.written, r.day.begin, r.day.end)
}

// countSent stops the sender, and compares its acknowledged samples.
func (r *run) countSent(ctx context.Context) error {
	defer context.AfterFunc(ctx, r.abortSender)()
	r.stopSender()
	var want [load.Names]totals
	ledger := r.load.Ledger()
	for i, template := range r.load.Templates {
		for _, sent := range ledger[template] {
			for series := range load.From(i*perRequest, perRequest) {
				want[series%load.Names].add(int64(sentValue(series, sent.Round)))
			}
		}
	}
	return r.compare(ctx, "acknowledged", want, r.began.Add(-time.Second), time.Now().Add(time.Second))
}

// compare queries the count and the sum of each metric's samples in [begin, end).
func (r *run) compare(ctx context.Context, kind string, want [load.Names]totals, begin, end time.Time) error {
	query := func(function string, metric int) (int64, error) {
		expr := fmt.Sprintf("sum(%s(%s[%dms]))", function, load.Name(metric), end.Sub(begin).Milliseconds())
		return r.node.Sum(ctx, tenant, expr, end.Add(-time.Millisecond))
	}
	var found, wanted totals
	for metric, w := range want {
		count, err := query("count_over_time", metric)
		if err != nil {
			return err
		}
		sum, err := query("sum_over_time", metric)
		if err != nil {
			return err
		}
		if w != (totals{count, sum}) {
			r.Found("%s has %d %s samples with sum %d, instead of %d with sum %d", load.Name(metric), count, kind, sum, w.count, w.sum)
		}
		found = totals{found.count + count, found.sum + sum}
		wanted = totals{wanted.count + w.count, wanted.sum + w.sum}
	}
	r.Require(found == wanted && found.count > 0, "queries return %d of %d %s samples, with sum %d of %d", found.count, wanted.count, kind, found.sum, wanted.sum)
	return nil
}
