package prom

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// reportRatio runs short bursts without and with a feature in turn, and reports the median ratio of their CPU times.
func reportRatio(b *testing.B, burst func(with bool)) {
	var ratios []float64
	for b.Loop() {
		cost := map[bool]time.Duration{}
		for _, with := range []bool{false, true, true, false} {
			before := cpuTime(b)
			burst(with)
			cost[with] += cpuTime(b) - before
		}
		ratios = append(ratios, float64(cost[true])/float64(cost[false]))
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "cpu-ratio")
}

// appendScrape stores one sample of 2,000 series on a single member.
func (b *testCluster) appendScrape(key tsdb.Key, all []apitest.Series, at int64) {
	for i := range all {
		all[i].Samples[0] = apitest.Sample{T: at, V: float64(at)}
	}
	b.members[0].Append(key, all...)
}

func scrapeSeries() (all []apitest.Series) {
	for i := range 2000 {
		all = append(all, apitest.Series{Labels: benchLabels(i), Samples: make([]apitest.Sample, 1)})
	}
	return all
}

func (b *testCluster) serveBurst(tenant, path string) {
	for range 20 {
		w := httptest.NewRecorder()
		b.members[0].api.Tenant(tenant).ServeHTTP(w, httptest.NewRequestWithContext(b.t.Context(), http.MethodGet, "/api/v1/"+path, nil))
		require.Equal(b.t, http.StatusOK, w.Code)
	}
}

var smallQuery = "query?" + url.Values{"query": {`metric_1{pod="checkout-7d9f8b6c5-00001"}`}, "time": {timeText(ms(0))}}.Encode()

// BenchmarkTrackingOfMetrics measures the smallest query with and without the record of its selector.
func BenchmarkTrackingOfMetrics(b *testing.B) {
	c := newTestCluster(b, 1, 1)
	c.appendScrape(c.AddTenant("a"), scrapeSeries(), ms(time.Minute))
	trackers := map[bool]*metricuse.Tracker{true: metricuse.New(metricuse.Config{State: c.State, Now: time.Now, Log: slog.Default()})}
	reportRatio(b, func(with bool) {
		c.members[0].api.cfg.MetricUses = trackers[with]
		c.serveBurst("a", smallQuery)
	})
}

// BenchmarkSeriesRetention compares a tenant without a list to one with a final and a pending step of ten entries.
func BenchmarkSeriesRetention(b *testing.B) {
	c := newTestCluster(b, 1, 1)
	keys, all := map[bool]tsdb.Key{false: c.AddTenant("plain"), true: c.AddTenant("listed")}, scrapeSeries()
	list := &clusterpb.SeriesRetention{}
	for i := range int64(10) {
		match := &clusterpb.SeriesSelector{Matchers: []*clusterpb.SeriesMatcher{{Type: clusterpb.SeriesMatcher_RE, Name: "pod", Value: fmt.Sprint(".*", i)}}}
		list.Rules = append(list.Rules, &clusterpb.SeriesRetentionRule{Match: match, KeepMs: (12 - i) * state.Day})
	}
	c.ApplyAt(ms(0)-3*state.Day, &clusterpb.PutTenant{Id: "listed", Spec: &clusterpb.TenantSpec{SeriesRetention: list}})
	for _, days := range []int64{3, 2, 0} {
		for now := ms(0) - days*state.Day; c.State().HasDueExpiry(now); {
			c.ApplyAt(now, &clusterpb.EndDeletionDelays{})
		}
	}
	require.GreaterOrEqual(b, len(c.State().Tenant("listed").GetDeletions().GetRecords()), 10)
	at := ms(time.Minute)
	write := func(with bool) {
		at++
		c.appendScrape(keys[with], all, at)
	}
	write(false)
	write(true)
	for name, path := range map[string]string{"query": smallQuery, "values": "label/pod/values", "names": "labels?match[]=metric_1"} {
		b.Run(name, func(b *testing.B) { reportRatio(b, func(with bool) { c.serveBurst(keys[with].Tenant, path) }) })
	}
	b.Run("write", func(b *testing.B) { reportRatio(b, write) })
}
