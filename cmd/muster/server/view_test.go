package server

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Package cluster reports how far the local clock is ahead, while the write path needs the offset
// to add to the local clock, which has the opposite sign.
func TestViewCorrectsTheClock(t *testing.T) {
	ahead := func() time.Duration { return 20 * time.Second }
	if d := newViewBuilder([16]byte{1}, ahead, nil).build(state.EmptyState()).ClockOffset(); d != -20*time.Second {
		t.Fatalf("%v is added to a clock that is %v ahead", d, ahead())
	}
}

func TestTheViewAcceptsTheBacklogThatReadsExpect(t *testing.T) {
	init := &clusterpb.InitCluster{
		Name: "c", Id: strings.Repeat("0a", 16), ReplicationFactor: 1, Slots: 4, ClusterVersion: state.NewestVersion,
		Member:  &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: make([]byte, 32)},
		StoreId: []byte("0123456789abcdef"), Settings: state.DefaultSettings(),
	}
	st, at := state.EmptyState(), time.UnixMilli(1_800_000_000_000)
	for i, c := range []struct {
		cmd               *clusterpb.Command
		backlog, lateness time.Duration
	}{
		{&clusterpb.Command{Change: &clusterpb.Command_Init{Init: init}}, 0, 130 * time.Minute},
		{&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "a"}}}, 24 * time.Hour, 130 * time.Minute},
		{&clusterpb.Command{Change: &clusterpb.Command_AcceptLate{AcceptLate: &clusterpb.AcceptLate{LatenessMs: 16 * 3_600_000, ForMs: 3_600_000}}}, 24 * time.Hour, 16 * time.Hour},
	} {
		c.cmd.TimeMs = at.UnixMilli()
		next, res := st.Apply(uint64(i+1), c.cmd)
		if res.Refusal != nil {
			t.Fatal(res.Refusal)
		}
		st = next
		v := newViewBuilder([16]byte{1}, func() time.Duration { return 0 }, nil).build(st)
		if tn, _ := v.Tenant("a"); tn.Backlog != c.backlog {
			t.Fatalf("step %d: samples up to %v old are taken", i, tn.Backlog)
		}
		if v.MaxSampleAge(at.Add(-time.Millisecond)) != c.lateness { // this node's clock is slightly behind the leader's
			t.Fatalf("step %d: reads know of samples up to %v old", i, v.MaxSampleAge(at))
		}
	}
}

func TestTheWindowThatIsShownIsTheOneThatApplies(t *testing.T) {
	require.Equal(t, view.MinWindow, admin.MinOutOfOrderWindow*time.Millisecond)
}

// A replica that has not seen a deletion being forgotten would acknowledge samples in its range and discard them.
func TestWritesWaitForAForgottenDeletion(t *testing.T) {
	st, index := state.EmptyState(), uint64(0)
	apply := func(cmd *clusterpb.Command) {
		index++
		cmd.TimeMs = 1_800_000_000_000
		next, res := st.Apply(index, cmd)
		require.Nil(t, res.Refusal)
		st = next
	}
	apply(&clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
		Name: "c", Id: strings.Repeat("0a", 16), ReplicationFactor: 1, Slots: 4, ClusterVersion: state.NewestVersion,
		Member:  &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: make([]byte, 32)},
		StoreId: []byte("0123456789abcdef"), Settings: state.DefaultSettings(),
	}}})
	apply(&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "a"}}})
	apply(&clusterpb.Command{Change: &clusterpb.Command_DeleteSeries{DeleteSeries: &clusterpb.DeleteSeries{
		Tenant: "a", EndMs: 1000, Now: true,
		Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "job", Value: "node"}}}},
	}}})
	apply(&clusterpb.Command{Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: &clusterpb.ChangeDeletion{
		Tenant: "a", Id: st.TenantWithData("a").GetDeletions().GetRecords()[0].GetId(), Action: clusterpb.ChangeDeletion_FORGET,
	}}})
	v := newViewBuilder([16]byte{1}, func() time.Duration { return 0 }, nil).build(st)
	tenant, _ := v.Tenant("a")
	require.Equal(t, v.Revision, tenant.Need())
}
