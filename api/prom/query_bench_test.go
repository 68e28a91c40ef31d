package prom

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	benchSeries  = 50_000
	benchSamples = 40
	benchScrape  = 15 * time.Second
)

// benchQueries lists several queries over many series, and one typical dashboard panel.
var benchQueries = []struct{ name, path, expr string }{
	{"count", "query", `count({__name__=~".+"})`},
	{"sum_by", "query", `sum by (zone) ({__name__=~"metric_.+"})`},
	{"rate", "query", `sum(rate({__name__=~"metric_.+"}[5m]))`},
	{"panel", "query_range", `metric_1{zone="1"}`},
	{"series", "series", `{__name__=~".+"}`},
	{"label_values", "label/pod/values", ""},
}

// BenchmarkQueries compares the cost of queries on clusters of one, three and five nodes with their
// cost on Prometheus' own engine and storage. Use the cpu-ms/op metric, which is largely unaffected
// by other load on the machine.
func BenchmarkQueries(b *testing.B) {
	peer := newPeer(b)
	measure(b, "prometheus", peer.run)
	for _, nodes := range []int{1, 3, 5} {
		c := newTestCluster(b, nodes, min(nodes, 3))
		c.writeMany(c.AddTenant("a"))
		measure(b, fmt.Sprintf("nodes=%d", nodes), func(b *testing.B, path, expr string) {
			form := url.Values{"time": {timeText(ms(0))}, "start": {timeText(ms(10 * time.Minute))}, "end": {timeText(ms(0))}, "step": {"15"}}
			if expr != "" {
				form.Set("query", expr)
				form.Set("match[]", expr)
			}
			w := httptest.NewRecorder()
			c.members[0].api.Tenant("a").ServeHTTP(w, httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/api/v1/"+path+"?"+form.Encode(), nil))
			require.Equal(b, http.StatusOK, w.Code, "%s", w.Body)
		})
	}
}

func measure(b *testing.B, who string, run func(b *testing.B, path, expr string)) {
	for _, q := range benchQueries {
		b.Run(who+"/"+q.name, func(b *testing.B) {
			b.ReportAllocs()
			begin := cpuTime(b)
			for b.Loop() {
				run(b, q.path, q.expr)
			}
			b.ReportMetric((cpuTime(b)-begin).Seconds()*1000/float64(b.N), "cpu-ms/op")
		})
	}
}

func cpuTime(b *testing.B) time.Duration {
	var used syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func benchLabels(i int) labels.Labels {
	return labels.FromStrings("__name__", fmt.Sprintf("metric_%d", i%100), "cluster", "production-eu-west", "job", "kubernetes-pods",
		"pod", fmt.Sprintf("checkout-7d9f8b6c5-%05d", i), "zone", fmt.Sprint(i%3))
}

func benchTime(k int) int64 { return ms(time.Duration(benchSamples-1-k) * benchScrape) }

// writeMany stores the samples of all benchmark series on their replicas.
func (b *testCluster) writeMany(key tsdb.Key) {
	of := map[*member][]apitest.Series{}
	for i := range benchSeries {
		ls := benchLabels(i)
		for _, m := range b.replicas(key, ls) {
			of[m] = append(of[m], apitest.Series{Labels: ls, Samples: make([]apitest.Sample, 1)})
		}
	}
	for k := range benchSamples {
		for m, all := range of {
			for _, s := range all {
				at := benchTime(k)
				s.Samples[0] = apitest.Sample{T: at, V: float64(binary.BigEndian.Uint16(tsdb.LabelBytes(s.Labels)[12:])) + float64(at)}
			}
			m.Append(key, all...)
		}
	}
}

// peer is a plain Prometheus TSDB and engine, used as the baseline.
type peer struct {
	db     *promtsdb.DB
	engine *promql.Engine
}

func newPeer(b *testing.B) *peer {
	db, err := promtsdb.Open(b.TempDir(), nil, nil, promtsdb.DefaultOptions(), nil)
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, db.Close()) })
	refs := make([]storage.SeriesRef, benchSeries)
	for k := range benchSamples {
		app := db.Appender(context.Background())
		for i := range refs {
			refs[i], err = app.Append(refs[i], benchLabels(i), benchTime(k), float64(i)+float64(benchTime(k)))
			require.NoError(b, err)
		}
		require.NoError(b, app.Commit())
	}
	return &peer{db, promql.NewEngine(promql.EngineOpts{MaxSamples: 1 << 30, Timeout: time.Hour})}
}

func (p *peer) run(b *testing.B, path, expr string) {
	ctx := b.Context()
	switch path {
	case "query", "query_range":
		q, err := p.engine.NewInstantQuery(ctx, p.db, nil, expr, base)
		if path == "query_range" {
			q, err = p.engine.NewRangeQuery(ctx, p.db, nil, expr, base.Add(-10*time.Minute), base, benchScrape)
		}
		require.NoError(b, err)
		require.NoError(b, q.Exec(ctx).Err)
		q.Close()
		return
	}
	from, to := ms(10*time.Minute), ms(0)
	q, err := p.db.Querier(from, to)
	require.NoError(b, err)
	defer q.Close()
	if path != "series" {
		_, _, err := q.LabelValues(ctx, "pod", nil)
		require.NoError(b, err)
		return
	}
	set := q.Select(ctx, true, &storage.SelectHints{Start: from, End: to, Func: "series"}, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	found := []labels.Labels{}
	for set.Next() {
		found = append(found, set.At().Labels())
	}
	require.NoError(b, set.Err())
	w := httptest.NewRecorder()
	require.NoError(b, (&API{}).writeResponse(ctx, w, &response{data: found}))
}
