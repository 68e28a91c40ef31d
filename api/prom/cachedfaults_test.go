package prom

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestACachedGraphWarnsOfAConflictAfterItsLastStep(t *testing.T) {
	for name, refresh := range map[string]string{
		"before the new steps": graphOf("m", time.Hour, 0),
		"before the end":       fmt.Sprintf("query=m&start=%d&end=%d&step=3600", ms(62*time.Hour)/1000, ms(70*time.Minute)/1000),
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newCachingCluster(t, 3)
				key := b.AddTenant("a")
				b.write(key, seriesM, sample{ms(121 * time.Minute), 1})
				b.members[0].requireCachedSteps(0, graphOf("m", time.Hour, 2*time.Hour))
				b.members[0].write(key, seriesM, sample{ms(90 * time.Minute), 1})
				b.members[1].write(key, seriesM, sample{ms(90 * time.Minute), 2})
				b.write(key, seriesM, sample{ms(0), 1})
				b.members[0].graph("a", refresh)
			})
		})
	}
}

// slowToOpen is a member whose tenants take a while to open.
type slowToOpen struct {
	*member
	delay time.Duration
}

func (s slowToOpen) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	time.Sleep(s.delay)
	return s.member.ChunkQuerier(key, mint, maxt)
}

func (s slowToOpen) Stamps(key tsdb.Key, mint, maxt int64) ([]tsdb.Stamp, error) {
	time.Sleep(s.delay)
	return s.member.Stamps(key, mint, maxt)
}

func TestARequestForStampsShowsThatAMemberIsAlive(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.write(b.AddTenant("a"), seriesM, sample{ms(time.Hour), 1})
		m, slow := b.members[0], b.members[1]
		slow.serve(read.NewReader(slow.ID, slow.see, slowToOpen{slow, 3 * time.Second}, nil))
		var hung atomic.Bool
		slow.hook = func() {
			if !hung.Swap(true) {
				time.Sleep(21 * time.Second)
			}
		}
		m.query("a", "m").requireComplete(t)
		b.members[2].broken = context.DeadlineExceeded
		m.requireCachedSteps(0, graphOf("m", 3*time.Minute, 0))
	})
}

func TestAnUnsentResponseKeepsNoEvictedResult(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.write(key, seriesM, sample{ms(time.Hour), 1})
		m, form := b.members[0], graphOf("m", 3*time.Minute, 0)
		m.requireCachedSteps(0, form)
		cached := weak.Make(&m.api.results.Get(resultcache.Key{
			Sources: fmt.Sprintf("a/%d/0|", key.Incarnation),
			Tenant:  key, Settings: b.State().Settings().GetVersion(), Expression: "m", Lookback: defaultLookback, Interval: 180_000, Phase: ms(0) % 180_000,
		})[0].Result[0])
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?"+form, nil)
		out, _, err := m.api.run(t.Context(), scope{tenant: "a"}, endpoint{handler: (*API).rangeQuery}, r, nil)
		require.NoError(t, err)
		defer out.close()
		m.api.ClearResultCache()
		runtime.GC()
		require.Nil(t, cached.Value())
	})
}

func TestACachedSubqueryIgnoresALossThatItDoesNotRead(t *testing.T) {
	for _, expr := range []string{"m", "max_over_time(m[1h:1m])", "max_over_time(m[1m:30d])"} {
		t.Run(expr, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newCachingCluster(t, 3)
				b.write(b.AddTenant("a"), seriesM, sample{ms(20 * time.Hour), 1})
				form := fmt.Sprintf("query=%s&start=%d&end=%d&step=43200", expr, ms(35*time.Hour)/1000, ms(0)/1000)
				b.members[0].requireCachedSteps(0, form)
				for _, m := range b.members {
					m.status = func(st tsdb.Status) tsdb.Status {
						return st.WithGapsOf(tsdb.Status{Gaps: []tsdb.Gap{{Mint: ms(time.Hour), Maxt: ms(59 * time.Minute)}}})
					}
				}
				b.members[0].graph("a", form)
			})
		})
	}
}
