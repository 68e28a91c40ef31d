package prom

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// fixedMemory returns the read memory of a node whose process uses no other memory.
func fixedMemory(bytes int64) *budget.Memory {
	return budget.NewMemory(bytes, func() (uint64, int64) { return 1, 0 })
}

// newWideCluster returns a cluster with one tenant of many series, and a 128 MiB memory budget on
// each node.
func newWideCluster(t *testing.T, nodes int) *testCluster {
	memories := []*budget.Memory{}
	b := newTestCluster(t, nodes, nodes, func(c *Config) {
		c.Memory = fixedMemory(128 << 20)
		c.Local.LimitMemory(c.Memory)
		memories = append(memories, c.Memory)
	})
	key := b.AddTenant("a")
	for i := range 400 {
		b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), sample{ms(time.Minute), 1}, sample{ms(0), float64(i)})
	}
	b.write(b.AddTenant("b"), labels.FromStrings("__name__", "m"), sample{ms(0), 1})
	t.Cleanup(func() {
		for _, m := range memories { // a member may still be reading after the query has stopped waiting for it
			testkit.Until(t, "all memory is given back", func() bool { used, _ := m.Used(); return used == 0 })
		}
	})
	return b
}

// overRange returns the form of a range query with the given number of steps. Every series has a
// value at each step.
func overRange(expr string, steps int) string {
	start := ms(time.Minute)
	return fmt.Sprintf("query=%s&start=%f&end=%f&step=0.03", expr, float64(start)/1000, float64(start+30*int64(steps))/1000)
}

func TestAQueryThatNeedsTooMuchMemoryFailsAlone(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 2)
		h := b.members[0].api.Tenant("a")
		got := ask(t, h, "query_range", overRange("m", 10_000)) // the result needs 4 million points of 16 bytes each
		require.Equal(t, http.StatusUnprocessableEntity, got.code, "%s", got.Error)
		require.Equal(t, "execution", got.Type)
		require.Contains(t, got.Error, "ask for a shorter range, a larger step or fewer series")
		ask(t, h, "query_range", overRange("m", 100)).requireComplete(t)
		got = ask(t, b.members[0].api.AllTenants(), "query_range", overRange("m", 10_000))
		require.Contains(t, got.Error, "ask for a shorter range")
		b.members[0].query("b", "m").requireComplete(t)
	})
}

func TestRepeatedSamplesAreBoundedByTheMemory(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 1)
		got := ask(t, b.members[0].api.Tenant("a"), "query_range", overRange("m+@+end()", 10_000))
		require.Equal(t, http.StatusUnprocessableEntity, got.code, "%s", got.Error)
		require.Contains(t, got.Error, "ask for a shorter range, a larger step or fewer series")
	})
}

// exhaustMemory uses up the read memory budget on behalf of other tenants.
func exhaustMemory(t *testing.T, m *budget.Memory) {
	for i := range 200 {
		a := m.Open(fmt.Sprint("other", i))
		t.Cleanup(a.Close)
		for a.Charge(64<<10) == nil {
		}
	}
}

func TestAMemberWithoutMemorySaysSo(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 2)
		exhaustMemory(t, b.members[1].api.cfg.Memory)
		text := b.members[0].query("a", "m").requireIncomplete(t)
		require.Contains(t, text, "n2: read tenant a")
		require.Contains(t, text, budget.ErrMemory.Error())
	})
}

func TestTheSettingsBoundQueries(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		put := func(change func(*clusterpb.Settings)) {
			s := proto.CloneOf(b.State().Settings())
			change(s)
			b.ApplyAt(ms(0), &clusterpb.PutSettings{Settings: s})
		}
		h := b.members[0].api
		one, samples, timeout := int64(1), int64(2), int64(1500)
		put(func(s *clusterpb.Settings) { s.QuerySamples = &samples })
		require.Equal(t, "execution", ask(t, h.Tenant("a"), "query", instant("m[5m]")).Type)
		put(func(s *clusterpb.Settings) {
			s.QuerySamples, s.QueryConcurrency, s.QueryTimeoutMs = nil, &one, &timeout
		})
		ask(t, h.Tenant("a"), "query", instant("m[5m]")).requireComplete(t)
		leave, err := h.gate.Start(t.Context(), "b")
		require.NoError(t, err)
		require.Equal(t, "timeout", ask(t, h.Tenant("a"), "query", instant("m")).Type)
		leave()
		ask(t, h.Tenant("a"), "query", instant("m")).requireComplete(t)
	})
}

func TestExpressionsAreBoundedBeforeTheyAreParsed(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		h := b.members[0].api.Tenant("a")
		deep := strings.Repeat("(", 5000) + "m" + strings.Repeat(")", 5000)
		for _, path := range []string{"query", "query_exemplars", "series"} {
			form := instant(deep)
			if path == "series" {
				form = "match[]=" + deep
			}
			got := ask(t, h, path, form)
			require.Equal(t, "bad_data", got.Type, path)
			require.Contains(t, got.Error, "brackets are open", path)
		}
	})
}

// observedClient calls a function whenever it receives a part of the response.
type observedClient struct {
	*httptest.ResponseRecorder
	received func()
}

func (l *observedClient) Write(b []byte) (int, error) {
	l.received()
	return l.ResponseRecorder.Write(b)
}

func TestAClientThatLeavesEndsTheRendering(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 1)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		w := &observedClient{httptest.NewRecorder(), leave}
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/query_range?"+overRange("m", 1000), nil)
		require.PanicsWithValue(t, http.ErrAbortHandler, func() { b.members[0].api.Tenant("a").ServeHTTP(w, r) }, "the connection is cut")
		require.Less(t, w.Body.Len(), 1<<20, "of an answer of 8 MB")
	})
}
