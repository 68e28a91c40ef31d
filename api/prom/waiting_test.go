package prom

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// occupy uses up a tenant's share of a node's memory until the returned account is closed.
func occupy(t *testing.T, m *budget.Memory, tenant string) *budget.Account {
	a := m.Open(tenant)
	require.NoError(t, a.Charge(m.MaxPerRead()))
	t.Cleanup(a.Close)
	return a
}

// largeRequests returns requests for every route that reads series. Each needs more memory than a
// small read.
func largeRequests(t *testing.T, b *testCluster) map[string]func() *http.Request {
	key := b.AddTenant("long")
	for i := range 600 {
		b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprintf("%d%s", i, strings.Repeat("x", 8000))), sample{ms(time.Minute), math.Sqrt(float64(i))})
	}
	get := func(path string) func() *http.Request {
		return func() *http.Request {
			return httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/"+path, nil)
		}
	}
	return map[string]func() *http.Request{
		"instant query": get("query?" + instant("count(m)")),
		"range query":   get("query_range?" + overRange("count(m)", 10)),
		"series":        get("series?match[]=m"),
		"label values":  get("label/i/values"),
		"remote read": func() *http.Request {
			return readRequest(t, "", prompb.ReadRequest_STREAMED_XOR_CHUNKS, readQuery("m"))
		},
	}
}

func TestAQueryThatSucceedsAloneSucceedsBesideOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 3)
		api := b.members[0].api
		for name, request := range largeRequests(t, b) {
			alone, beside := httptest.NewRecorder(), httptest.NewRecorder()
			api.ServeTenant(alone, request(), "long")
			require.Equal(t, http.StatusOK, alone.Code, "%s: %.300s", name, alone.Body)

			for i, m := range b.members { // the other members stay busy for longer
				time.AfterFunc(time.Duration(i+1)*10*time.Second, occupy(t, m.api.cfg.Memory, "long").Close)
			}
			var running sync.WaitGroup
			running.Go(func() { api.ServeTenant(beside, request(), "long") })
			time.Sleep(time.Second)
			listed := api.Running(Caller{Operator: true}, 10)
			require.Len(t, listed, 1, name)
			require.True(t, listed[0].Waiting, name)
			require.Zero(t, listed[0].MemoryBytes, name)
			require.True(t, api.HasQueue(), name)
			running.Wait()
			require.Equal(t, http.StatusOK, beside.Code, "%s: %.300s", name, beside.Body)
			require.Equal(t, "true", beside.Header().Get("Muster-Complete"), name)
			require.True(t, alone.Body.String() == beside.Body.String(), name)
			time.Sleep(time.Minute)
		}
	})
}

func TestWaitingQueriesBlockNoOtherQuery(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 1)
		m, large := b.members[0], overRange("stddev(m)", 2000)
		heavy := occupy(t, m.api.cfg.Memory, "a")
		var running sync.WaitGroup
		codes := make([]int, 2*m.api.limits().Concurrency)
		for i := range codes {
			running.Go(func() { codes[i] = ask(t, m.api.Tenant("a"), "query_range", large).code })
		}
		synctest.Wait()
		require.Equal(t, len(codes), m.api.cfg.Memory.Waiting())

		start := time.Now()
		m.query("a", "count(m)").requireComplete(t)
		ask(t, m.api.AllTenants(), "query_range", large).requireComplete(t)
		oversized := m.query("a", "max_over_time(up[4h:1ms])")
		require.Equal(t, http.StatusUnprocessableEntity, oversized.code)
		require.Contains(t, oversized.Error, "one query may use 32 MiB")
		require.Equal(t, start, time.Now(), "none of these queries waits")

		late := ask(t, m.api.Tenant("a"), "query_range", large+"&timeout=5s")
		require.Equal(t, http.StatusServiceUnavailable, late.code)
		require.Equal(t, "timeout", late.Type)
		require.Contains(t, late.Error, "wait for other queries to free memory")

		heavy.Close()
		running.Wait()
		for _, code := range codes {
			require.Equal(t, http.StatusOK, code)
		}
	})
}

func TestALargerStepIsAdvisedOnlyIfItHelps(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1, func(c *Config) { c.Memory = fixedMemory(smallBudget) })
		writeDense(b.AddTenant("a"), b.members...)
		h := b.members[0].api.Tenant("a")
		require.Contains(t, ask(t, h, "query_range", overRange("m", 10)).Error, "ask for a shorter range or fewer series")
		require.Contains(t, ask(t, h, "query_range", overRange(`m{i=~"1."}`, 10_000)).Error, "a larger step")
		ask(t, h, "query_range", overRange(`m{i=~"1."}`, 100)).requireComplete(t)
	})
}
