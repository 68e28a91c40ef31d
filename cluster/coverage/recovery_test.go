package coverage

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// recovery is a cluster of two nodes that loses some changes.
type recovery struct {
	*statetest.Cluster
	t      *testing.T
	now    time.Time
	former *state.State
}

func newRecovery(t *testing.T) *recovery {
	r := &recovery{t: t, now: time.Now()}
	r.Cluster = statetest.New(t, r.clock, nil)
	r.Join("n2")
	r.Apply(&clusterpb.Expire{TombstonesThrough: new(r.State().Revision())})
	return r
}

func (r *recovery) clock() time.Time { return r.now }

// lose makes changes, and then recovers the cluster on n1 without them.
func (r *recovery) lose(change func()) {
	known, at := r.State(), r.now
	change()
	cmd := statetest.Command(&clusterpb.RecoverCluster{Node: "n1", Known: known.Revision(), KnownMs: at.UnixMilli()})
	cmd.TimeMs = r.now.UnixMilli()
	next, result := known.Apply(known.Revision()+state.RevisionGap, cmd)
	require.Nil(r.t, result.Refusal)
	r.former, r.Cluster = r.State(), statetest.From(r.t, r.clock, next)
}

// report lets n2 report the tenants of its former state.
func (r *recovery) report() {
	c := &clusterpb.ReportFormerState{
		Recovery: r.State().Cluster().GetLostHistory()[0].GetBefore(), Store: r.State().Member("n2").GetStore(), Revision: r.former.Revision(), Last: true,
	}
	r.former.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		c.Tenants = append(c.Tenants, &clusterpb.FormerTenant{Tenant: t, Deleted: r.former.Tenant(t.GetId()) == nil, Quorum: 1})
	})
	r.Apply(c)
}

func TestATenantThatWasUndeletedSurvivesARecovery(t *testing.T) {
	r := newRecovery(t)
	incarnation, delay := r.PutTenant("undeleted"), time.Duration(r.State().DeletionDelay())*time.Millisecond
	r.PutTenant("deleted-before")
	r.PutTenant("deleted-after")
	r.Apply(&clusterpb.DeleteTenant{Id: "undeleted"}, &clusterpb.DeleteTenant{Id: "deleted-before"})
	r.lose(func() {
		r.Apply(&clusterpb.UndeleteTenant{Id: "undeleted"})
		r.now = r.now.Add(2 * delay)
	})
	r.Apply(&clusterpb.EndDeletionDelays{}, &clusterpb.DeleteTenant{Id: "deleted-after"})
	require.Nil(t, r.State().Purge("undeleted"), "no node has reported yet")
	r.report()
	r.now = r.now.Add(2 * delay)
	r.Apply(&clusterpb.EndDeletionDelays{})
	require.Equal(t, incarnation, r.State().Tenant("undeleted").GetIncarnation())
	require.Nil(t, r.State().TenantWithData("deleted-before"))
	require.Nil(t, r.State().TenantWithData("deleted-after"))
}

func TestTheLossOfATenantCoversItsOutOfOrderWindow(t *testing.T) {
	r := newRecovery(t)
	r.lose(func() {
		r.Apply(&clusterpb.PutTenant{Id: "importer", Spec: &clusterpb.TenantSpec{OutOfOrderWindowMs: new(7 * state.Day)}})
		r.now = r.now.Add(time.Hour)
	})
	r.PutTenant("importer")
	r.report()
	isLost := func(daysAgo int64) bool {
		now := r.now.UnixMilli()
		sources := Sources(r.State(), r.State().Tenant("importer"), PeriodOf(now-daysAgo*state.Day, now-daysAgo*state.Day), now)
		return slices.ContainsFunc(sources, func(s Source) bool { return s.Kind == Unrecovered })
	}
	require.True(t, isLost(1))
	require.True(t, isLost(6))
	require.False(t, isLost(8))
}
