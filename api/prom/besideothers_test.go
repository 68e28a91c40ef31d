package prom

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestOneTenantsWaitingRequestsDoNotRefuseAnotherTenant(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 1)
		m := b.members[0]
		selector := `m{i!="` + strings.Repeat("x", 20<<10) + `"}` // as long as a dashboard variable with many values
		m.query("b", selector).requireComplete(t)

		heavy := occupy(t, m.api.cfg.Memory, "a")
		var running sync.WaitGroup
		for range 256 {
			running.Go(func() { ask(t, m.api.Tenant("a"), "query_range", overRange("count("+selector+")", 2000)+"&timeout=5s") })
			synctest.Wait()
		}
		beside := m.query("b", selector)
		running.Wait()
		heavy.Close()
		beside.requireComplete(t)
	})
}

func TestAQueryWaitsForTheDiskSpaceThatAnotherQuerySpillsTo(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		writeDense(b.AddTenant("a"), b.members...)
		var taken atomic.Bool // the disk has space for one spill file
		cfg := b.members[0].api.cfg
		cfg.Memory = fixedMemory(smallBudget)
		cfg.Memory.SpillTo(budget.SpillConfig{Dir: t.TempDir(), HasSpace: func(int64) bool { return !taken.Load() }})
		h, count := New(cfg).Tenant("a"), instant("sum(count_over_time(m[30d]))")
		ask(t, h, "query", count).requireComplete(t)

		other := cfg.Memory.OpenQuery("b")
		require.NotNil(t, other.Spill(make([]byte, 1<<20)))
		taken.Store(true)
		time.AfterFunc(time.Second, func() { taken.Store(false); other.Close() })
		beside := ask(t, h, "query", count)
		time.Sleep(time.Second)
		beside.requireComplete(t)
	})
}

func TestADropDoesNotMakeAQueryWaitForAMemberThatItDoesNotNeed(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 3)
		request, api := largeRequests(t, b)["label values"], b.members[0].api
		defer occupy(t, b.members[2].api.cfg.Memory, "long").Close()
		duration := func() time.Duration {
			start := time.Now()
			got := record(t, api.Tenant("long"), request())
			require.Equal(t, http.StatusOK, got.code, got.Error)
			return time.Since(start)
		}
		require.Less(t, duration(), time.Second, "two of three replicas are enough")
		b.dropBlocks("long", &clusterpb.Drops{BeforeMs: ms(30 * time.Minute)})
		require.Less(t, duration(), time.Second, "the third replica cannot remove the warning")
	})
}
