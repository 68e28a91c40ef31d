package prom

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb/budget"
)

type responseType = prompb.ReadRequest_ResponseType

var responseTypes = []responseType{prompb.ReadRequest_SAMPLES, prompb.ReadRequest_STREAMED_XOR_CHUNKS}

// eachResponseType runs a test once for each response type of remote read, on a virtual clock.
func eachResponseType(t *testing.T, test func(t *testing.T, kind responseType)) {
	testkit.Long(t)
	for _, kind := range responseTypes {
		t.Run(kind.String(), func(t *testing.T) { testkit.Bubble(t, func(t *testing.T) { test(t, kind) }) })
	}
}

// readQuery returns a query for the last hour of the metrics whose names match a regular expression.
func readQuery(name string) *prompb.Query {
	return &prompb.Query{
		StartTimestampMs: ms(time.Hour), EndTimestampMs: ms(0),
		Matchers: []*prompb.LabelMatcher{{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: name}},
	}
}

func readRequest(t *testing.T, params string, kind responseType, queries ...*prompb.Query) *http.Request {
	raw, err := (&prompb.ReadRequest{Queries: queries, AcceptedResponseTypes: []responseType{kind}}).Marshal()
	require.NoError(t, err)
	return httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/api/v1/read?"+params, bytes.NewReader(snappy.Encode(nil, raw)))
}

// handlerTransport passes HTTP requests directly to a handler.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

// readWithClient runs a query with Prometheus' client. It returns one line per series, followed by
// one line per sample.
func readWithClient(t *testing.T, h http.Handler, kind responseType, q *prompb.Query) []string {
	t.Helper()
	client, err := remote.NewReadClient("test", &remote.ClientConfig{
		URL: &config.URL{URL: &url.URL{Path: "/api/v1/read"}}, Timeout: model.Duration(time.Hour),
		ChunkedReadLimit: 50e6, AcceptedResponseTypes: []responseType{kind},
	})
	require.NoError(t, err)
	client.(*remote.Client).Client = &http.Client{Transport: handlerTransport{h}}
	set, err := client.Read(t.Context(), q, false)
	require.NoError(t, err)
	return seriesLines(t, set)
}

func seriesLines(t *testing.T, set storage.SeriesSet) (lines []string) {
	t.Helper()
	for set.Next() {
		lines = append(lines, set.At().Labels().String())
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			var s anySample
			switch kind {
			case chunkenc.ValHistogram:
				s.t, s.h = it.AtHistogram(nil)
			case chunkenc.ValFloatHistogram:
				s.t, s.fh = it.AtFloatHistogram(nil)
			default:
				s.t, s.v = it.At()
			}
			lines = append(lines, sampleLine(s))
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return lines
}

func sampleLine(s anySample) string {
	fh := s.fh
	if s.h != nil {
		fh = s.h.ToFloat(nil)
	}
	switch {
	case value.IsStaleNaN(s.v), fh != nil && value.IsStaleNaN(fh.Sum):
		return fmt.Sprint(s.t, " stale")
	case fh != nil:
		return fmt.Sprint(s.t, " ", fh, " integer=", s.h != nil, " gauge=", fh.CounterResetHint == histogram.GaugeType)
	default:
		return fmt.Sprint(s.t, " ", s.v)
	}
}

// Each replica holds a random subset of the samples, so their chunks overlap.
func TestRemoteReadReturnsEverySampleOnce(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		for _, nodes := range []int{3, 5} {
			b := newTestCluster(t, nodes, 3)
			key, q := b.AddTenant("a"), readQuery("m")
			q.Hints = &prompb.ReadHints{StartMs: ms(50 * time.Minute), EndMs: ms(time.Minute), Func: "rate", StepMs: 60_000}
			b.write(b.AddTenant("b"), labels.FromStrings("__name__", "m", "of", "b"), sample{ms(time.Minute), 1})
			b.write(key, labels.FromStrings("__name__", "m", "only", "outside"), sample{ms(55 * time.Minute), 1}, sample{ms(0), 1})
			var want []string
			for seed := range 6 {
				ls, rnd := labels.FromStrings("__name__", "m", "seed", fmt.Sprint(seed)), rand.New(rand.NewPCG(uint64(seed), 0))
				want = append(want, ls.String())
				for _, s := range randomSeries(rnd, 220) {
					sure := rnd.IntN(3)
					for i, m := range b.replicas(key, ls) {
						if i == sure || rnd.IntN(6) >= seed {
							m.writeAny(key, ls, s)
						}
					}
					if q.Hints.StartMs <= s.t && s.t <= q.Hints.EndMs {
						want = append(want, sampleLine(s))
					}
				}
			}
			for _, m := range b.members {
				require.Equal(t, want, readWithClient(t, m.api.Tenant("a"), kind, q), "asked at %s", m.Name)
			}
		}
	})
}

func TestRemoteReadSelects(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := shown(t)
		h, other := b.members[0].api, []string{`{__name__="other", "with.dot"="x"}`, fmt.Sprint(ms(0), " 1")}
		with := func(change func(*prompb.Query)) []string {
			q := readQuery("other")
			change(q)
			return readWithClient(t, h.Tenant("a"), kind, q)
		}
		require.Equal(t, other, with(func(q *prompb.Query) { q.StartTimestampMs, q.EndTimestampMs = math.MinInt64, math.MaxInt64 }))
		require.Equal(t, other, with(func(q *prompb.Query) { q.StartTimestampMs = q.EndTimestampMs }))
		require.Equal(t, other, with(func(q *prompb.Query) { q.Hints = &prompb.ReadHints{StepMs: 1} }), "hints without times")
		require.Equal(t, other[:1], with(func(q *prompb.Query) { q.Hints = &prompb.ReadHints{Func: "series"} }))
		require.Empty(t, with(func(q *prompb.Query) { q.EndTimestampMs, q.Hints = ms(time.Second), &prompb.ReadHints{EndMs: ms(0)} }))
		require.Empty(t, with(func(q *prompb.Query) { q.Hints = &prompb.ReadHints{StartMs: ms(-time.Hour)} }))
		require.Empty(t, readWithClient(t, h.Tenant("unknown"), kind, readQuery("other")))
		require.Contains(t, readWithClient(t, http.HandlerFunc(h.ServeOperator), kind, readQuery("other"))[0], `tenant_id="a"`)

		r, w := readRequest(t, "", kind, readQuery("m")), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded") // curl's default
		h.ServeTenant(w, r, "a")
		require.Equal(t, http.StatusOK, w.Code, "%s", w.Body)
		require.Equal(t, "true", w.Header().Get("Muster-Complete"))
		require.Equal(t, strconv.Itoa(w.Body.Len()), w.Header().Get("Content-Length"))
	})
}

func TestRemoteReadReturnsTheAcknowledgedValue(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		for _, m := range newTestCluster(t, 3, 3).dispute(apitest.Sample{V: 5}, apitest.Sample{V: 9}) {
			require.Equal(t, fmt.Sprint(ms(time.Second), " 5"), readWithClient(t, m.api.Tenant("a"), kind, readQuery("m"))[1])
		}
	})
}

func TestAnIncompleteRemoteReadFails(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := shown(t)
		h := b.members[0].api.Tenant("a")
		want := readWithClient(t, h, kind, readQuery("m"))
		b.members[2].Stop()
		require.Equal(t, want, readWithClient(t, h, kind, readQuery("m")))
		b.members[1].Stop()
		for _, params := range []string{"", "partial_response=true"} {
			require.Contains(t, record(t, h, readRequest(t, params, kind, readQuery("m"))).requireIncomplete(t), "n2")
		}
	})
}

func TestARemoteReadOfLostSamplesIsNotMarkedComplete(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := newTestCluster(t, 1, 1)
		load(b, b.AddTenant("a"))
		b.members[0].lostPower(2*time.Minute, time.Minute)
		w := httptest.NewRecorder()
		b.members[0].api.ServeTenant(w, readRequest(t, "", kind, readQuery("m")), "a")
		require.Equal(t, http.StatusOK, w.Code)
		require.Empty(t, w.Header().Get("Muster-Complete"))
		require.Contains(t, w.Header().Get("Muster-Warning"), "no node has them")
	})
}

func TestRemoteReadIsBounded(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		memory := fixedMemory(16 << 20)
		b := newTestCluster(t, 1, 1, func(c *Config) { c.Memory, c.Reg = memory, prometheus.NewRegistry() })
		a, key, samples := b.members[0].api, b.AddTenant("a"), make([]sample, 20_000)
		for i := range samples {
			samples[i] = sample{ms(0) - int64(len(samples)-i), math.Sqrt(float64(i))}
		}
		b.write(key, labels.FromStrings("__name__", "m"), samples...)
		one := []*prompb.Query{readQuery("m")}
		fails := func(code int, text, params string, queries ...*prompb.Query) {
			t.Helper()
			got := record(t, a.Tenant("a"), readRequest(t, params, kind, queries...))
			require.Equal(t, code, got.code, got.Error)
			require.Contains(t, got.Error, text)
			used, _ := memory.Used()
			require.Zero(t, used)
		}
		fails(http.StatusUnprocessableEntity, budget.ErrMemory.Error(), "", slices.Repeat(one, 100)...)
		fails(http.StatusUnprocessableEntity, budget.ErrMemory.Error(), "", readQuery(strings.Repeat("m", 200_000)))
		fails(http.StatusUnprocessableEntity, "negated or Unicode classes", "", slices.Repeat([]*prompb.Query{readQuery("[^a]")}, 201)...)
		fails(http.StatusRequestEntityTooLarge, "larger than 1 MiB", "", readQuery(strings.Repeat("m", 2<<20)))
		fails(http.StatusBadRequest, `query 2: matcher for label "__name__"`, "", readQuery("m"), readQuery("("))
		require.InDelta(t, 3, testutil.ToFloat64(a.metrics.errors.WithLabelValues("read", "execution")), 0)

		// The response and the series of one query fit into the memory, but not the series of all queries.
		w, n := httptest.NewRecorder(), map[responseType]int{prompb.ReadRequest_SAMPLES: 9, prompb.ReadRequest_STREAMED_XOR_CHUNKS: 13}[kind]
		a.ServeTenant(w, readRequest(t, "", kind, slices.Repeat(one, n)...), "a")
		require.Equal(t, http.StatusOK, w.Code, "%.300s", w.Body)

		s := proto.CloneOf(b.State().Settings())
		s.QuerySamples, s.QueryConcurrency = new(int64(len(samples))), new(int64(1))
		b.ApplyAt(ms(0), &clusterpb.PutSettings{Settings: s})
		require.Len(t, readWithClient(t, a.Tenant("a"), kind, readQuery("m")), 1+len(samples))
		fails(http.StatusUnprocessableEntity, "query_samples", "", slices.Repeat(one, 2)...)
		leave, err := a.gate.Start(t.Context(), "b")
		require.NoError(t, err)
		defer leave()
		fails(http.StatusServiceUnavailable, "wait for other queries", "timeout=1", readQuery("m"))
	})
}

func TestARemoteReadIsListedAndCanBeCancelled(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := shown(t)
		hangs := stuck{entered: make(chan struct{}, 9), left: make(chan struct{}, 9)}
		b.members[2].serve(hangs)
		a, tenant, answer := b.members[0].api, Caller{Tenant: "a", Name: "tenant a"}, make(chan reply)
		r := readRequest(t, "", kind, readQuery("m"), readQuery("o.*"))
		go func() { answer <- record(t, a.Tenant("a"), r) }()
		<-hangs.entered
		got := a.Running(tenant, 1)[0]
		require.Equal(t, "read", got.Endpoint)
		require.Equal(t, `{__name__=~"m"} {__name__=~"o.*"}`, got.Query)
		require.InDelta(t, 3600, got.RangeSeconds, 0)
		require.True(t, a.Cancel(got.ID, tenant))
		<-hangs.left
		require.Equal(t, statusClosed, (<-answer).code)
	})
}

func TestARemoteReadThatEndsWhileItIsSentIsShorterThanAnnounced(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := shown(t)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		w, r := &observedClient{httptest.NewRecorder(), leave}, readRequest(t, "", kind, readQuery("m")).WithContext(ctx)
		require.PanicsWithValue(t, http.ErrAbortHandler, func() { b.members[0].api.ServeTenant(w, r, "a") })
		announced, err := strconv.Atoi(w.Header().Get("Content-Length"))
		require.NoError(t, err)
		require.Less(t, w.Body.Len(), announced)
	})
}
