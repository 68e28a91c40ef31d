package leader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// activate makes joining nodes active.
func (l *Term) activate(ctx context.Context) error {
	for _, m := range readyToActivate(l.gather()) {
		err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_ActivateMember{
			ActivateMember: &clusterpb.ActivateMember{Name: m.GetName(), Incarnation: m.GetIncarnation()},
		}})
		if err != nil {
			return fmt.Errorf("activate %s: %w", m.GetName(), err)
		}
	}
	return nil
}

// readyToActivate returns the joining members that are live and have applied their own join, which shows
// that they follow the Raft log.
func readyToActivate(f *Facts) []*clusterpb.Member {
	var out []*clusterpb.Member
	for _, m := range f.st.Members() {
		if m.GetState() != clusterpb.MemberState_JOINING || !f.heard.Live(m, f.now) {
			continue
		}
		if c, ok := f.contact(m); ok && c.Report.GetApplied() >= m.GetVersion() {
			out = append(out, m)
		}
	}
	return out
}

// markAbsences sets the "away" mark on members that have been unresponsive for long, so that other
// members take over their slots, and clears it on members that have returned.
func (l *Term) markAbsences(ctx context.Context) error {
	f := l.gather()
	for _, m := range f.st.Members() {
		away := state.IsAway(m)
		if away && !isBack(f, m) || !away && !isAwayForLong(f, m) {
			continue
		}
		now, version := !away, int64(m.GetVersion())
		err := l.commit(ctx, &clusterpb.Command{
			ExpectedVersion: &version,
			Change:          &clusterpb.Command_UpdateMember{UpdateMember: &clusterpb.UpdateMember{Name: m.GetName(), Away: &now}},
		})
		if err != nil {
			return fmt.Errorf("%s: %w", m.GetName(), err)
		}
	}
	return nil
}

// isAwayForLong reports whether a member has been silent or impaired for `dead_after` and enough other members
// can take over its slots. A new leader restarts the timer. It returns false if the member's entire
// zone is silent, because the zone is then probably partitioned and its nodes healthy.
func isAwayForLong(f *Facts, m *clusterpb.Member) bool {
	set := f.st.Settings()
	failed := f.heard.Silent(m, f.now) || (f.heard.IsImpaired(m) && f.mostWork())
	if set.GetMaintenance() || !state.Eligible(m) || !failed {
		return false
	}
	if f.now.Sub(f.heard.Worked(m)).Milliseconds() < set.GetDeadAfterMs() || isZoneSilent(f, m.GetZone()) {
		return false
	}
	return slices.ContainsFunc(f.st.Rings(), func(r *state.Ring) bool {
		others := slices.DeleteFunc(f.st.Eligible(r), func(n ring.Node) bool { return f.Away(f.st.Holder(n.Store)) })
		return len(others) >= r.RF() && r.Table.Held()[state.StoreOf(m.GetStore())] > 0
	})
}

// mostWork reports whether a majority of the members is live and unimpaired.
func (f *Facts) mostWork() bool {
	working := 0
	for _, m := range f.st.Members() {
		if f.heard.Works(m, f.now) {
			working++
		}
	}
	return 2*working > len(f.st.Members())
}

// isZoneSilent reports whether a zone has several nodes and none of them works.
func isZoneSilent(f *Facts, zone string) bool {
	nodes := 0
	for _, m := range f.st.Members() {
		if m.GetZone() != zone {
			continue
		}
		if f.heard.Works(m, f.now) {
			return false
		}
		nodes++
	}
	return zone != "" && nodes > 1
}

// minLiveAfterReturn is how long a node that was marked away must be continuously live before it gets
// its slots back, capped at `dead_after`. It keeps a flapping node from moving slots.
const minLiveAfterReturn = 10 * time.Minute

// isBack reports whether a member that was marked away is ready again and has repaired its missing
// samples. A member whose repair is stuck also counts as back, because it would otherwise never get
// slots.
func isBack(f *Facts, m *clusterpb.Member) bool {
	c, ok := f.contact(m)
	settled := min(minLiveAfterReturn, time.Duration(f.st.Settings().GetDeadAfterMs())*time.Millisecond)
	if m.GetState() != clusterpb.MemberState_ACTIVE || !ok || !f.heard.Live(m, f.now) || f.now.Sub(c.Since) < settled || !c.Report.GetReady() {
		return false
	}
	now := f.now.Add(-f.clockOffset).UnixMilli()
	return !slices.ContainsFunc(health.StoreRepairs(f.st, f.Healths()), func(r health.StoreRepair) bool {
		return r.Node == m.GetName() && !r.IsStuck(now)
	})
}

// reconcileServers brings the Raft configuration in line with the members, one change at a time. It
// passes no previous configuration index to Raft, because only this loop changes the configuration.
func (l *Term) reconcileServers(ctx context.Context) error {
	gone, missing := nextServer(l.gather())
	switch {
	case gone.ID != "":
		node := raftdir.NodeName(gone.ID)
		if err := l.e.Wait(ctx, l.e.Raft.RemoveServer(gone.ID, 0, l.Timing.Wait)); err != nil {
			return fmt.Errorf("remove %s: %w", node, err)
		}
		l.Log.Info("server removed from raft", "node", node)
	case missing.ID != "":
		if err := l.e.Wait(ctx, l.e.Raft.AddNonvoter(missing.ID, missing.Address, 0, l.Timing.Wait)); err != nil {
			return fmt.Errorf("add %s: %w", missing.Address, err)
		}
		l.Log.Info("server added to raft", "node", missing.Address)
	default:
		return nil
	}
	l.Rounds.Notify()
	return nil
}

// nextServer returns a Raft server that is no longer a member or, if there is none, a member that
// is not yet a Raft server. Removals come first, because a node with a new store has the same Raft
// address as its predecessor.
func nextServer(f *Facts) (gone, missing raft.Server) {
	if f.st.Cluster() == nil {
		return gone, missing
	}
	want := map[raft.ServerID]bool{}
	for _, m := range f.st.Members() {
		want[raftdir.ServerIDOf(f.st, m)] = true
	}
	for _, server := range f.servers {
		if !want[server.ID] && server.ID != f.local {
			return server, missing
		}
		delete(want, server.ID)
	}
	for _, m := range f.st.Members() {
		if id := raftdir.ServerIDOf(f.st, m); want[id] {
			return gone, raft.Server{ID: id, Address: raft.ServerAddress(m.GetName())}
		}
	}
	return gone, missing
}

// endDepartures clears the draining state of members that have restarted since their drain, and
// completes the removal of members that have handed over all their data.
func (l *Term) endDepartures(ctx context.Context) error {
	f := l.gather()
	for _, m := range f.st.Members() {
		var err error
		switch {
		case drainIsOver(f, m):
			err = l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_DrainMember{
				DrainMember: &clusterpb.DrainMember{Name: m.GetName(), Undo: true, Process: m.GetDeparture().GetProcess()},
			}})
		case isEmptied(f, m):
			version := int64(m.GetVersion())
			err = l.commit(ctx, &clusterpb.Command{
				ExpectedVersion: &version,
				Change:          &clusterpb.Command_RemoveMember{RemoveMember: &clusterpb.RemoveMember{Name: m.GetName()}},
			})
			if err == nil {
				l.Log.Info("member removed gracefully", "node", m.GetName())
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.GetName(), err)
		}
	}
	return nil
}

// drainIsOver reports whether the drained process has exited and a new process reports for the
// member.
func drainIsOver(f *Facts, m *clusterpb.Member) bool {
	if m.GetState() != clusterpb.MemberState_DRAINING || !f.heard.Live(m, f.now) {
		return false
	}
	c, _ := f.heard.Of(m)
	return c.Report.GetProcess() != 0 && c.Report.GetProcess() != m.GetDeparture().GetProcess()
}

// isEmptied reports whether a member that is being removed no longer holds any data or a vote.
func isEmptied(f *Facts, m *clusterpb.Member) bool {
	if m.GetState() != clusterpb.MemberState_REMOVING {
		return false
	}
	r := health.RemovalProgress(f.st, m.GetName(), f.Healths(), f.now.Add(-f.clockOffset).UnixMilli())
	return r.Stage == health.StageLeaving && len(r.WaitsFor) == 0
}

// isLeaving reports whether this node is draining or being removed. A drain of an earlier process does
// not count.
func isLeaving(f *Facts) bool {
	own := f.self()
	return own.GetDeparture() != nil && (own.GetState() != clusterpb.MemberState_DRAINING || Drains(own, f.process))
}

// Drains reports whether the member is draining and the drain was started for the process with the
// given ID. A drain does not carry over to a restarted process.
func Drains(m *clusterpb.Member, process uint64) bool {
	return m.GetState() == clusterpb.MemberState_DRAINING && m.GetDeparture().GetProcess() == process
}
