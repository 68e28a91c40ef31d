package repair

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// loseDisk gives a node an empty disk, and its slots to the new store. It returns the lost one.
func (b *testCluster) loseDisk(i int, at time.Time) *clusterpb.Store {
	b.t.Helper()
	name, now := b.nodes[i].Name, at.UnixMilli()
	lost, id := b.nodes[i].Store, statetest.StoreID(name+" again")
	if !b.State().Supports(state.Healing) {
		b.ApplyAt(now, &clusterpb.RaiseVersion{Version: uint32(state.Healing)})
	}
	b.ApplyAt(now,
		&clusterpb.CreateToken{Token: &clusterpb.Token{Id: "again-" + name, Role: clusterpb.TokenRole_ROLE_NODE, Hash: fmt.Appendf(nil, "%032s", name), ExpiresMs: now + 1000}},
		&clusterpb.AddMember{Member: &clusterpb.Member{Name: name, Address: "127.0.0.1:1", KeyHash: fmt.Appendf(nil, "%032s", "again"+name)}, StoreId: id[:], TokenId: "again-" + name, Replace: true},
		&clusterpb.ActivateMember{Name: name})
	b.settle(now)
	b.start(name)
	last := len(b.nodes) - 1
	b.nodes[i], b.nodes = b.nodes[last], b.nodes[:last]
	return b.State().Store(lost)
}

// settle moves all slots where they belong, and closes the ended epochs.
func (b *testCluster) settle(now int64) {
	b.t.Helper()
	for {
		st := b.State()
		r, may := st.RingByID(st.Tenant(b.key.Tenant).GetRoute().GetRing()), map[ring.Store]bool{}
		for _, m := range st.Members() {
			may[ring.Store(m.GetStore())] = true
		}
		closing := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
		for _, e := range r.Table.Open() {
			closing.Epochs = append(closing.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
		}
		if len(closing.Epochs) > 0 {
			b.ApplyAt(now, closing)
			continue
		}
		steps := state.NextMoveSteps(st, r, state.PlanSlots(r, st.Eligible(r)), may)
		if len(steps) == 0 {
			return
		}
		b.ApplyAt(now, state.MoveCommand(r, steps).GetMoveSlots())
	}
}

// keep makes a node the custodian of a store.
func (b *testCluster) keep(i int, s *clusterpb.Store) {
	b.t.Helper()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.SetCustodians{Store: s.GetNumber(), Custodians: []uint32{uint32(b.nodes[i].Store)}, Were: s.GetCustodians()})
}

// keptSamples counts what a node keeps of a store, by series.
func (b *testCluster) keptSamples(p *testNode, s *clusterpb.Store) map[string]int {
	return b.samplesOf(keptStore{p.kept, adopted.StoreID(s.GetId())})
}

func TestALostStoreIsRebuilt(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-4 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
			b.write(i, from.Add(3*time.Hour), 60, "n1") // a quorum has them
			b.write(i, from.Add(3*time.Hour+30*time.Minute), 60)
		}
		require.NoError(t, b.nodes[2].DB.Cut(t.Context(), b.key))
		had := b.samples(b.nodes[1])
		lost := b.loseDisk(1, time.Now())
		n2 := b.nodes[1]
		b.keep(1, lost)
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.Equal(t, had, b.keptSamples(n2, lost))
		require.Empty(t, n2.kept.Status(adopted.StoreID(lost.GetId()), b.key).Gaps)
		require.Nil(t, n2.rebuilder.Progress())
		require.Empty(t, b.samples(n2), "its own store has none of it")

		// The node that fetched them is another replica, when the next one loses its disk.
		hadNext := b.samples(b.nodes[2])
		next := b.loseDisk(2, time.Now())
		b.keep(2, next)
		require.NoError(t, b.nodes[2].rebuilder.round(t.Context()))
		require.Equal(t, hadNext, b.keptSamples(b.nodes[2], next))
		require.Empty(t, b.nodes[2].kept.Status(adopted.StoreID(next.GetId()), b.key).Gaps)
	})
}

// While another replica is away the time stays a gap. What the present one has is here.
func TestALostStoreHasGapsUntilEnoughOthersAreHeard(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		lost := b.loseDisk(1, time.Now())
		n2, id := b.nodes[1], adopted.StoreID(lost.GetId())
		b.keep(1, lost)
		b.away["n3"] = true
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.Len(t, b.keptSamples(n2, lost), series)
		require.NotEmpty(t, n2.kept.Status(id, b.key).Gaps)
		require.Contains(t, n2.rebuilder.Progress().GetHeldUpBy(), "too few replicas answered")
		b.away["n3"] = false
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.Empty(t, n2.kept.Status(id, b.key).Gaps)
		require.Nil(t, n2.rebuilder.Progress())
		require.Len(t, b.keptSamples(n2, lost), series)
	})
}

// Two stores of three are lost: nobody knows whether the third has all. What it has comes back.
func TestWhatTwoStoresHaveLostStaysAGap(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		first, second := b.loseDisk(1, time.Now()), b.loseDisk(2, time.Now())
		b.keep(1, first)
		b.keep(2, second)
		for i := range 2 { // each has to hear that the other one has nothing
			require.NoError(t, b.nodes[i+1].rebuilder.round(t.Context()))
			clear(b.nodes[i+1].rebuilder.tried)
		}
		for i, s := range map[int]*clusterpb.Store{1: first, 2: second} {
			require.NoError(t, b.nodes[i].rebuilder.round(t.Context()))
			require.Len(t, b.keptSamples(b.nodes[i], s), series)
			require.NotEmpty(t, b.nodes[i].kept.Status(adopted.StoreID(s.GetId()), b.key).Gaps)
			require.Nil(t, b.nodes[i].rebuilder.Progress(), "nothing more can be done")
			seal := b.nodes[i].kept.Sealed(adopted.StoreID(s.GetId()))
			require.Empty(t, seal.Fetching)
			gaps := b.nodes[i].kept.Status(adopted.StoreID(s.GetId()), b.key).Gaps
			require.Less(t, gaps[0].Mint, from.UnixMilli())
			require.Greater(t, gaps[0].Maxt, time.Now().UnixMilli())
			require.True(t, b.nodes[i].custodian.KeptStores()[0].GetLossy(), "older releases do not count the copy")
		}
	})
}

// The next process continues where this one was killed, and has nothing twice.
func TestARebuildContinuesAfterAKill(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-4 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
			b.write(i, from.Add(3*time.Hour), 60)
		}
		lost := b.loseDisk(1, time.Now())
		n2, id := b.nodes[1], adopted.StoreID(lost.GetId())
		b.keep(1, lost)
		left, err := n2.rebuilder.left(b.State(), lost)
		require.NoError(t, err)
		require.Greater(t, len(left), 2)
		h := n2.rebuilder.healerOf(lost)
		h.progress.begin(1000)
		for _, w := range left[:len(left)-1] {
			_, err := h.fetchWindow(t.Context(), b.State(), ring.Store(lost.GetNumber()), w)
			require.NoError(t, err)
			if w != left[len(left)-2] { // the last one is fetched, and not noted
				require.NoError(t, n2.kept.Fetched(id, w, nil))
			}
		}
		n2.kept = b.openKept(n2.keptDir)
		n2.rebuilder = NewRebuilder(n2.healer, n2.kept)
		again, err := n2.rebuilder.left(b.State(), lost)
		require.NoError(t, err)
		require.Equal(t, left[len(left)-2:], again)
		require.NoError(t, n2.rebuilder.round(t.Context()))
		for s, n := range b.keptSamples(n2, lost) {
			require.Equal(t, 120, n, s)
		}
		require.Empty(t, n2.kept.Status(id, b.key).Gaps)
		blocks := n2.kept.Blocks(id, b.key)
		samples := uint64(0)
		for _, block := range blocks {
			samples += block.Stats.NumSamples
		}
		require.EqualValues(t, series*120, samples)
	})
}

// The new store got its slots with the loss. The check of closed windows fetches nothing older for it:
// it would be uploaded.
func TestWhatWasRebuiltIsNotFetchedAgain(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		lostAt := time.Now().Add(-210 * time.Minute)
		for i := range series {
			b.write(i, lostAt.Add(-time.Hour), 3000)
		}
		lost := b.loseDisk(1, lostAt)
		b.keep(1, lost)
		require.NoError(t, b.nodes[1].rebuilder.round(t.Context()))
		for range 4 { // windows
			for _, p := range b.nodes {
				require.NoError(t, p.healer.checkWindows(t.Context()))
			}
		}
		for _, p := range b.nodes {
			require.Empty(t, p.missed.Stores())
			require.NoError(t, p.healer.round(t.Context()))
		}
		require.Empty(t, b.samples(b.nodes[1]))
	})
}
