package prom

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// lostPower makes a member report that it lost samples in a power failure. The two arguments give
// the time range as durations before the tests' query time.
func (m *member) lostPower(from, to time.Duration) {
	m.lacks(tsdb.Gap{Mint: ms(from), Maxt: ms(to), PowerCut: true})
}

func (m *member) lacks(gap tsdb.Gap) {
	before := m.status
	m.status = func(s tsdb.Status) tsdb.Status {
		if before != nil {
			s = before(s)
		}
		s.Gaps = tsdb.AddGap(s.Gaps, gap)
		return s
	}
}

// warned requires a successful response with one warning about a power failure, and returns the
// warning.
func (r reply) warned(t testing.TB) string {
	t.Helper()
	require.Equal(t, http.StatusOK, r.code, "%s", r.Error)
	require.False(t, r.complete)
	require.Equal(t, cause.Set{cause.PowerFailure}, r.causes)
	require.Len(t, r.Warnings, 1)
	require.Contains(t, r.Warnings[0], "no node has them")
	return r.Warnings[0]
}

func TestAfterAPowerCutOfAllReplicasEveryQueryIsAnswered(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		for _, c := range []struct{ nodes, factor int }{{1, 1}, {2, 2}, {3, 3}, {5, 3}} {
			b := newTestCluster(t, c.nodes, c.factor)
			load(b, b.AddTenant("a"))
			for _, m := range b.members {
				m.lostPower(2*time.Minute, time.Minute)
			}
			asked := b.members[0]
			text := asked.query("a", "sum(m)").warned(t)
			require.Contains(t, text, "from "+timeText(ms(2*time.Minute))+" to "+timeText(ms(time.Minute))+" (n1")
			for path, form := range map[string]string{
				"series": "match[]=m", "labels": "", "label/job/values": "", "query_exemplars": "query=m", "metadata": "",
				"query_range": "query=m&step=60&start=" + timeText(ms(time.Hour)) + "&end=" + timeText(ms(0)),
			} {
				ask(t, asked.api.Tenant("a"), path, form).warned(t)
			}
			ask(t, asked.api.AllTenants(), "query", instant("sum(m)")).warned(t)
			asked.query("a", "sum(m)", "time", timeText(ms(-3*time.Hour))).requireComplete(t)
			require.NoError(t, asked.api.CheckComplete(t.Context(), base.Add(-time.Hour)), "nobody has more")
			if c.nodes == 1 {
				continue
			}
			b.members[1].Stop()
			require.Contains(t, asked.query("a", "sum(m)").requireIncomplete(t), "missing n2,")
		}
	})
}

// Once every replica has fetched the surviving samples from the others, any quorum has all
// surviving samples.
func TestAnyNodeMayBeAwayOnceReplicasHaveFetchedWhatAPowerCutLeft(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		for _, nodes := range []int{3, 5} {
			b := newTestCluster(t, nodes, 3)
			load(b, b.AddTenant("a"))
			for _, m := range b.members {
				m.lacks(tsdb.Gap{Mint: ms(2 * time.Minute), Maxt: ms(time.Minute), PowerCut: true, Fetched: true})
			}
			b.members[1].Stop()
			b.members[0].query("a", "sum(m)").warned(t)
			b.members[2].Stop()
			b.members[0].query("a", "sum(m)").requireIncomplete(t)
		}
	})
}

// One of the replicas lost power, and may have lost samples that another replica had not written
// yet.
func TestReplicasThatWereOnAreEnoughAfterAPowerCut(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		b.members[2].lostPower(2*time.Minute, time.Minute)
		b.members[0].query("a", "sum(m)").requireComplete(t)
	})
}

func TestPowerCutsOfSingleMachinesAtDifferentTimesLoseNothing(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		long := func() reply {
			return b.members[0].query("a", "count_over_time(m[3d])", "time", timeText(ms(-72*time.Hour)))
		}
		for i, m := range b.members {
			at := time.Duration(i+1) * -12 * time.Hour
			m.lostPower(at, at-time.Minute)
		}
		long().requireComplete(t)
		b.members[0].lostPower(-24*time.Hour, -24*time.Hour-time.Second)
		require.Contains(t, long().warned(t), "(n1, n2)")
	})
}

// Samples lost for other reasons may still exist in a quarantined block, or on a disk that comes
// back.
func TestAPowerCutDoesNotHideOtherLosses(t *testing.T) {
	testkit.Long(t)
	for name, lose := range map[string]func(b *testCluster){
		"damaged":  func(b *testCluster) { b.members[1].status = gap(ms(2*time.Minute), ms(time.Minute)) },
		"replaced": func(b *testCluster) { b.Apply(&clusterpb.RemoveMember{Name: "n2", Force: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3, 3)
				load(b, b.AddTenant("a"))
				lose(b)
				for _, m := range b.members {
					m.lostPower(2*time.Minute, time.Minute)
				}
				text := b.members[0].query("a", "sum(m)").requireIncomplete(t)
				require.Contains(t, text, "missing n2")
				require.Equal(t, name == "damaged", strings.Contains(text, "samples in the queried range were lost at n2"), text)
				answer := b.members[0].query("a", "sum(m)", "partial_response", "true")
				require.Equal(t, http.StatusOK, answer.code)
				require.False(t, answer.complete)
			})
		})
	}
}

func TestTenantsThatWereIdleAtAPowerCutAreReadable(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "m"), sample{ms(30 * time.Minute), 1})
		for _, m := range b.members {
			m.lostPower(2*time.Minute, time.Minute)
		}
		require.Contains(t, string(b.members[0].query("a", "m[1h]").Data), `"1"`)
	})
}
