package prom

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestRecentQueriesOfThreeNodes(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		b.AddTenant("b")
		queries := queriesOf(t, b)
		list := func(who Caller) *RecentQueries { return queries["n2"].List(t.Context(), who).Recent }
		operator := Caller{Operator: true}
		n1 := b.members[0]
		n1.query("a", "m").requireComplete(t)
		ask(t, n1.api.Tenant("a"), "format_query", "query=(")
		require.Equal(t, RecentQueries{}.trimmed(), *list(operator), "cheap queries and local endpoints are not recorded")

		start := time.Now()
		n1.api.cfg.Now = func() time.Time { return base.Add(time.Since(start)) }
		b.members[2].hook = func() { time.Sleep(time.Second) }
		n1.query("a", "sum(m)").requireComplete(t)
		slowest := list(Caller{Tenant: "a"}).Slowest
		require.Len(t, slowest, 1)
		require.Equal(t, "sum(m)", slowest[0].Query)
		require.EqualValues(t, 3, slowest[0].Series, "replicas count once")
		require.Positive(t, slowest[0].MemoryBytes)
		require.Empty(t, slowest[0].Error)

		b.members[2].query("b", "(")
		ask(t, http.HandlerFunc(n1.api.ServeOperator), "query", "tenant=a&query=(")
		n1.query("unknown", "(")
		require.Len(t, list(operator).Failed, 3)
		for tenant, want := range map[string]int{"a": 0, "b": 1, "unknown": 1, "other": 0, "": 0} {
			require.Len(t, list(Caller{Tenant: tenant}).Failed, want, tenant)
		}
		b.AddTenant("unknown")
		require.Empty(t, list(Caller{Tenant: "unknown"}).Failed, "a new tenant inherits no queries")

		fanout.Handle(queries["n3"].group, "recent queries", func(context.Context, Caller) (bool, error) {
			return false, errors.New("not supported by this version of muster")
		})
		mixed := queries["n2"].List(t.Context(), operator)
		require.Empty(t, mixed.Missing)
		require.Len(t, mixed.Recent.Failed, 2)
	})
}

func TestRecentQueriesCarryTheirErrors(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		n1 := b.members[0]
		h := n1.api.Tenant("a")
		recorded := func(want string) {
			t.Helper()
			failed := n1.api.recent(Caller{Tenant: "a"}).Failed
			require.Len(t, failed, 1)
			require.NotEmpty(t, want)
			require.Equal(t, truncateText(want, maxErrorText), failed[0].Error)
			n1.api.record = queryRecord{}
		}
		recorded(n1.query("a", "m", "timeout", "0").Error)
		recorded(n1.query("a", "m", "timeout", strings.Repeat("x", 1000)).Error)

		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		r := readRequest(t, "", 0, readQuery("m")).WithContext(ctx)
		require.Panics(t, func() { h.ServeHTTP(&observedClient{httptest.NewRecorder(), leave}, r) })
		recorded("the response was not sent completely: context canceled")

		b.members[1].Stop()
		b.members[2].Stop()
		recorded(ask(t, h, "series", "match[]=m").requireIncomplete(t))
		recorded(ask(t, h, "labels", "").requireIncomplete(t))
		recorded(n1.query("a", "m", "partial_response", "true").Warnings[0])

		n1.api.cfg.Memory = budget.NewMemory(1<<10, func() (uint64, int64) { return 1, 0 })
		refusal := n1.query("a", "m").Error
		require.Contains(t, refusal, "memory")
		recorded(refusal)
	})
}

func TestRecentQueriesKeepThePeakAndAreLogged(t *testing.T) {
	for threshold, lines := range map[time.Duration]int{0: 0, time.Millisecond: 1, time.Minute: 0} {
		var log bytes.Buffer
		a := &API{cfg: Config{Now: func() time.Time { return base }, LogSlowerThan: threshold}, log: slog.New(slog.NewTextHandler(&log, nil))}
		body := "up\n\x1b&more=parameters"
		q := &runningQuery{start: base.Add(-SlowQueryFloor / 2), info: RunningQuery{Query: body[:4]}}
		for _, size := range []int64{3 << 20, 1 << 10} {
			account := a.cfg.Memory.OpenQuery("a")
			q.setAccount(account)
			require.NoError(t, account.Charge(size))
			account.Close()
		}
		a.finish(endpoint{}, q, nil)
		got := wholeRecord(&a.record, base).Largest[0]
		require.EqualValues(t, 3<<20, got.MemoryBytes)
		require.NotSame(t, unsafe.StringData(body), unsafe.StringData(got.Query), "the record must not retain the body")
		require.Equal(t, lines, strings.Count(log.String(), `query="up\n\x1b"`))
	}
}

func wholeRecord(r *queryRecord, now time.Time) RecentQueries {
	return r.list(now, func(querySender, FinishedQuery) bool { return true })
}

// addSlow records n queries that took 1 to n seconds.
func addSlow(r *queryRecord, tenant string, at time.Time, n int) {
	for i := range n {
		r.add(recordKey{querySender{tenant: tenant}, rankSlowest}, FinishedQuery{Tenant: tenant, Finished: at, Seconds: float64(i + 1)})
	}
}

func TestRecentQueriesSurviveAFloodAndExpire(t *testing.T) {
	var r queryRecord
	addSlow(&r, "quiet", base, 1)
	for i := range recordPeriods {
		addSlow(&r, "loud", base.Add(time.Duration(i)*recordPeriod), 1000-100*i)
	}
	got := wholeRecord(&r, base.Add(time.Hour)).trimmed().Slowest
	require.Len(t, got, maxRecent)
	require.InDelta(t, 1000, got[0].Seconds, 0)
	require.Equal(t, "quiet", got[maxRecent-1].Tenant)

	got = wholeRecord(&r, base.Add(time.Hour+recordPeriod)).trimmed().Slowest
	require.InDelta(t, 900, got[0].Seconds, 0, "the expired queries hid no later query")
	addSlow(&r, "quiet", base.Add(3*time.Hour), 1)
	require.Len(t, wholeRecord(&r, base.Add(3*time.Hour)).Slowest, 1)
}

func TestRecentQueriesAreBounded(t *testing.T) {
	var r queryRecord
	for i := range maxPerPeriod + 10 {
		addSlow(&r, fmt.Sprint(i), base, 7)
	}
	got := wholeRecord(&r, base).Slowest
	require.Len(t, got, maxPerPeriod)
	for _, q := range got {
		require.InDelta(t, 7, q.Seconds, 0, "each tenant keeps its slowest query")
	}
}
