package prom

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestACustodianCountsOnlyForItsStores checks that a response for another node's store counts only if
// the control state assigns the sender to keep that store, and the response gives the revision at
// which that assignment began.
func TestACustodianCountsOnlyForItsStores(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 1)
		now := ms(time.Hour)
		b.ApplyAt(now, &clusterpb.BeginRemoval{Name: "n3"})
		b.ApplyAt(now, &clusterpb.SetCustodians{Store: 3, Custodians: []uint32{2}})
		st := b.State()
		since, ok := st.Custody(3, 2)
		require.True(t, ok)
		require.Equal(t, []string{"n2", "n3"}, nodesOf(st, map[ring.Store]bool{3: true}), "who is asked for it")

		answer := func(node string, a *peerpb.StoreAnswer) *tenantRead {
			i := &tenantRead{asked: map[string]bool{}, answers: map[ring.Store][]storeAnswer{}}
			a.Store = b.member("n3").ID[:]
			i.addResponse(st, node, &peerpb.Provenance{Stores: []*peerpb.StoreAnswer{a}})
			return i
		}
		period := ring.Period{Begin: 1000, End: 2000}
		// level returns how complete the store is according to its best valid response,
		// or coverage.Silent if there is none.
		level := func(i *tenantRead) coverage.Level {
			var levels []coverage.Level
			for _, c := range i.copies(st, 3, ring.FixedReach(0)) {
				if !c.Silent {
					levels = append(levels, c.Level(period))
				}
			}
			if len(levels) == 0 {
				return coverage.Silent
			}
			return slices.Max(levels)
		}
		for name, c := range map[string]struct {
			node   string
			answer *peerpb.StoreAnswer
			covers coverage.Level
		}{
			"its own node":                {"n3", &peerpb.StoreAnswer{Replayed: true}, coverage.Whole},
			"its custodian":               {"n2", &peerpb.StoreAnswer{Replayed: true, Custody: since}, coverage.Whole},
			"of an earlier custody":       {"n2", &peerpb.StoreAnswer{Replayed: true, Custody: since - 1}, coverage.Silent},
			"of no custody":               {"n2", &peerpb.StoreAnswer{Replayed: true}, coverage.Silent},
			"who is no custodian":         {"n1", &peerpb.StoreAnswer{Replayed: true, Custody: since}, coverage.Silent},
			"who has not replayed it":     {"n3", &peerpb.StoreAnswer{}, coverage.Silent},
			"with a gap there":            {"n2", &peerpb.StoreAnswer{Replayed: true, Custody: since, Gaps: gapAt(1500, 1501)}, coverage.Damaged},
			"with the gap of a power cut": {"n2", &peerpb.StoreAnswer{Replayed: true, Custody: since, Gaps: powerCutAt(1500, 1501)}, coverage.Cut},
			"with a gap elsewhere":        {"n2", &peerpb.StoreAnswer{Replayed: true, Custody: since, Gaps: gapAt(5000, 6000)}, coverage.Whole},
		} {
			require.Equal(t, c.covers, level(answer(c.node, c.answer)), name)
		}
		// With several responses for a store, an incomplete response does not invalidate a complete
		// one.
		i := answer("n2", &peerpb.StoreAnswer{Custody: since})
		i.addResponse(st, "n3", &peerpb.Provenance{Stores: []*peerpb.StoreAnswer{{Store: b.member("n3").ID[:], Replayed: true}}})
		require.Equal(t, coverage.Whole, level(i))
		require.True(t, i.hasUnaskedNode(st, 3))
		i.asked["n2"], i.asked["n3"] = true, true
		require.False(t, i.hasUnaskedNode(st, 3))
	})
}

// withoutRecoveredEpochs returns a control state of cluster version 5, whose recoveries record only the lost period.
func withoutRecoveredEpochs(t *testing.T) *statetest.Cluster {
	return statetest.NewAt(t, 5, func() time.Time { return base.Add(-time.Hour) }, nil)
}

func TestEveryMemberIsAskedForPeriodsLostInARecovery(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOf(t, withoutRecoveredEpochs(t), 3, 1)
		now := ms(time.Hour)
		stores := func(at int64) map[ring.Store]bool {
			return coverage.Stores(b.State(), &clusterpb.Tenant{Id: "nowhere"}, ring.Period{Begin: at, End: at})
		}
		require.Empty(t, stores(now))
		b.ApplyAt(now, &clusterpb.RecoverCluster{Node: "n1", Known: 1}, &clusterpb.RaiseVersion{Version: state.NewestVersion})
		require.Len(t, stores(now-1), 3)
		require.Empty(t, stores(b.State().Reach()(ring.Period{Begin: now, End: now}).End+1))
	})
}

// TestEveryMemberMustAnswerForPeriodsLostInARecovery checks that even a member without slots must
// respond, because the control state changes lost in a cluster recovery may have assigned it some.
func TestEveryMemberMustAnswerForPeriodsLostInARecovery(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOf(t, withoutRecoveredEpochs(t), 4, 3)
		key, ls := b.AddTenant("a"), labels.FromStrings("__name__", "m")
		old := b.replicas(key, ls)
		b.write(key, ls, sample{ms(25 * time.Hour), 2}) // before any backlog that the lost period could have accepted
		b.write(key, ls, sample{ms(0), 1})
		var fourth *member
		for _, m := range b.members {
			if !slices.Contains(old, m) {
				fourth = m
			}
		}
		fourth.Stop()
		asked := func() reply { return old[0].query("a", "m{}") }
		before := func() reply { return old[0].query("a", "m", "time", fmt.Sprint(base.Add(-25*time.Hour).Unix())) }
		b.ApplyAt(ms(0), &clusterpb.RecoverCluster{
			Node: old[0].Name, Known: 1, KnownMs: ms(time.Minute),
		}, &clusterpb.RaiseVersion{Version: state.NewestVersion})
		require.Contains(t, asked().requireIncomplete(t), "missing "+fourth.Name)
		require.Contains(t, before().requireComplete(t), `"2"`, "of that time nothing was lost")
		fourth.serve(fourth.reader)
		asked().requireComplete(t)
	})
}

func gapAt(from, to int64) []*peerpb.Interval {
	return []*peerpb.Interval{{MinTime: from, MaxTime: to}}
}

func powerCutAt(from, to int64) []*peerpb.Interval {
	return []*peerpb.Interval{{MinTime: from, MaxTime: to, PowerCut: true}}
}

// TestForgottenPlacementsMakeAnswersIncomplete checks that discarding old epochs from the control
// state makes results incomplete only for tenants with unlimited retention.
func TestForgottenPlacementsMakeAnswersIncomplete(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		b.Apply(&clusterpb.PutTenant{
			Id: "kept", Spec: &clusterpb.TenantSpec{RetentionMs: new(int64)},
		})
		b.AddTenant("a")
		st := b.State()
		p := ring.Period{Begin: ms(2 * time.Hour), End: ms(0)}
		lacks := func(id string) []missingPart {
			read := &tenantRead{tenant: id, incarnation: st.Tenant(id).GetIncarnation(), period: p, used: true, answers: map[ring.Store][]storeAnswer{}}
			for _, m := range st.Members() {
				read.addResponse(st, m.GetName(), &peerpb.Provenance{Stores: []*peerpb.StoreAnswer{{Store: b.member(m.GetName()).ID[:], Replayed: true}}})
			}
			v := completeness{state: st}
			read.check(&v, ms(0))
			return v.missing
		}
		require.Empty(t, lacks("kept"))
		st.RingByID(st.Tenant("kept").GetRoute().GetRing()).Spec.ForgottenMs = ms(time.Hour)
		require.Len(t, lacks("kept"), 1)
		require.Empty(t, lacks("a"))
		p.Begin = st.Reach()(p).End
		p.End = p.Begin
		require.Empty(t, lacks("kept"))
	})
}
