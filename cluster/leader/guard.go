package leader

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Guard runs the leader's safety checks on proposed changes.
type Guard struct {
	Name   string
	Raft   *consensus.Host
	Disk   *consensus.Disk
	Clock  *roster.Clock
	Gather func(*consensus.Engine) *Facts
}

// UnsafeNow refuses a change that the control state would accept but that is unsafe given the
// members' health, which only the leader knows. It also fills in command fields that depend on the
// members' reports.
func (g *Guard) UnsafeNow(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) *clusterpb.Refusal {
	if r := g.Disk.Refusal(g.Name, g.Raft.State().FreesDisk(cmd)); r != nil {
		return r
	}
	if err := g.Raft.FSM.Versions.CheckCommand(cmd); err != nil {
		return state.Invalid("", "%s is the leader and has %v; finish upgrading all nodes first", g.Name, err)
	}
	st := g.Raft.State()
	if r := state.CheckFeatures(st, cmd); r != nil {
		return r
	}
	if r := refuseDuringStep(st, cmd, g.Clock.Now(), g.Clock.Step()); r != nil {
		return r
	}
	switch c := cmd.GetChange().(type) {
	case *clusterpb.Command_AddMember:
		if r := checkReplace(g.Gather(e).heard, st, c.AddMember); r != nil || !c.AddMember.GetResetControlState() {
			return r
		}
		return refuseReset(g.gatherFromAll(ctx, e), c.AddMember.GetMember().GetName())
	case *clusterpb.Command_RemoveMember:
		return refuseRemove(g.Gather(e), c.RemoveMember)
	case *clusterpb.Command_DrainMember:
		return refuseDrain(g.gatherFromAll(ctx, e), c.DrainMember)
	case *clusterpb.Command_BeginRemoval:
		return refuseRemoval(g.gatherFromAll(ctx, e), c.BeginRemoval)
	case *clusterpb.Command_PutTenant:
		if st.Tenant(c.PutTenant.GetId()) != nil || c.PutTenant.GetUndelete() {
			return deferShards(st, cmd, func() *Facts { return g.gatherFromAll(ctx, e) })
		}
		if c.PutTenant.GetAutomatic() && coverage.MayLackTenants(st, 0) {
			return refuseCreation(g.Gather(e), c.PutTenant.GetId())
		}
	case *clusterpb.Command_PutSettings, *clusterpb.Command_RestoreState, *clusterpb.Command_UndeleteTenant:
		return deferShards(st, cmd, func() *Facts { return g.gatherFromAll(ctx, e) })
	case *clusterpb.Command_RecoverCluster, *clusterpb.Command_RefoundCluster:
		return state.Unsafe("", "a cluster can only be recovered on a node that has no leader: `muster cluster recover --plan`")
	}
	return nil
}

// refuseCreation defers the creation of a tenant by a write while its ring cannot store any sample. A
// returning node may know the tenant, which can only be recovered while its ID is unused.
func refuseCreation(f *Facts, id string) *clusterpb.Refusal {
	if r := f.st.RouteOf(id); r != nil {
		if slots := health.AvailabilityOf(f.st, r, f.Healths()); slots.Unwritable == slots.Slots {
			return state.Unsafe("", "the cluster was recovered, and ring %s has no write quorum until more nodes have joined", r.Spec.GetName())
		}
	}
	return nil
}

// checkReplace refuses to replace a member's data directory while the server with the old directory
// is still live.
func checkReplace(heard *roster.Table, st *state.State, add *clusterpb.AddMember) *clusterpb.Refusal {
	m := st.Member(add.GetMember().GetName())
	if m == nil || !add.GetReplace() || bytes.Equal(st.Store(state.StoreOf(m.GetStore())).GetId(), add.GetStoreId()) {
		return nil
	}
	name := m.GetName()
	switch now := time.Now(); {
	case heard.Live(m, now):
		c, _ := heard.Of(m)
		return state.Unsafe(state.FieldReplace, "%s is still running with its other data directory (store %d) at %s: last seen %v ago, live since %s. Stop that server first, or give this node another --node-name",
			name, m.GetStore(), m.GetAddress(), now.Sub(c.Heard).Round(time.Millisecond), c.Since.UTC().Format(time.RFC3339))
	case heard.IsImpaired(m):
		return state.Unsafe(state.FieldReplace, "%s is impaired, but was running with its other data directory a few seconds ago. Stop that server first, or give this node another --node-name", name)
	case !heard.Silent(m, now):
		return state.Unsafe(state.FieldReplace, "the leader was just elected and does not know yet whether %s is running with its other data directory: join again in %v", name, 2*heard.Fresh)
	default:
		return nil
	}
}

// gatherFromAll returns a snapshot of the cluster once every member has either sent a heartbeat or
// is known to be unresponsive. A newly elected leader has to wait for that.
func (g *Guard) gatherFromAll(ctx context.Context, e *consensus.Engine) *Facts {
	for {
		f := g.Gather(e)
		if f.knowsAll() || g.Raft.Pause(ctx) != nil {
			return f
		}
	}
}

// knowsAll reports whether every member has either sent a heartbeat or is known to be unresponsive.
func (f *Facts) knowsAll() bool {
	return !slices.ContainsFunc(f.st.Members(), func(m *clusterpb.Member) bool {
		return !f.heard.Live(m, f.now) && !f.heard.Silent(m, f.now)
	})
}

// refuseReset lets a voter discard its control state only if the other voters can elect a leader
// while the Raft configuration still counts its vote.
func refuseReset(f *Facts, name string) *clusterpb.Refusal {
	healthy, unhealthy := votersWithout(f, finding{older: f.divergence().older}, name)
	votes := slices.ContainsFunc(f.servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && raftdir.NodeName(s.ID) == name
	})
	if !votes || len(healthy) > len(unhealthy)+1 {
		return nil
	}
	why, next := "at most one other node is a voter", "let another node join"
	if down := strings.Join(unhealthy, ", "); down != "" {
		why, next = down+" cannot vote", "start "+down+", or let another node join"
	}
	return state.Unsafe(state.FieldReset, "%s has a vote that the cluster needs while %s: discarding it could leave the cluster permanently without a leader. Nothing was changed, and %s is still a member. To discard its control state anyway, first %s, and wait until that node is a voter",
		name, why, name, next)
}

// refuseRemove allows a forced removal only if the member is down. A graceful removal is completed
// by the leader, never by a client's command.
func refuseRemove(f *Facts, c *clusterpb.RemoveMember) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	switch {
	case m == nil:
		return nil // the node is not a member, so applying the command will refuse it with a reason
	case !c.GetForce():
		return state.Unsafe("", "a graceful removal completes automatically: start it with `muster cluster remove %s`", m.GetName())
	case f.heard.Live(m, f.now), f.heard.IsImpaired(m):
		return state.Unsafe("", "node %s is running: stop it before removing it by force", state.Quote(c.GetName()))
	case !f.heard.Silent(m, f.now):
		return refuseIfJustElected(f, m)
	default:
		return nil
	}
}

// refuseDrain allows a drain only if the member is running and no slot quorum or repair needs it.
// It records the member's process ID in the command.
func refuseDrain(f *Facts, c *clusterpb.DrainMember) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	if m == nil || c.GetUndo() {
		return nil
	}
	switch {
	case f.heard.Live(m, f.now):
		contact, _ := f.heard.Of(m)
		c.Process = contact.Report.GetProcess()
	case f.heard.IsImpaired(m):
		return state.Unsafe("", "%s runs, but has no contact with the leader and already counts as failed: stop it without a drain", m.GetName())
	case !f.heard.Silent(m, f.now):
		return refuseIfJustElected(f, m)
	default:
		return state.Unsafe("", "%s %s: there is no process to drain", m.GetName(), silentSince(f, m))
	}
	if m.GetState() != clusterpb.MemberState_ACTIVE {
		return nil
	}
	healths := f.Healths()
	if r := health.RefuseDrain(f.st, m, healths); r != nil {
		return r
	}
	if repair := health.RepairNeeding(f.st, healths, m, f.now.Add(-f.clockOffset).UnixMilli()); repair != nil {
		return state.Unsafe("", "%s may have the only copy of some samples: %s. Drain it when `muster cluster status` is HEALTHY again", m.GetName(), repair)
	}
	return nil
}

// refuseRemoval allows a removal to start only if it can finish: the node is running and can hand
// over its data, and the remaining nodes can accept the data.
func refuseRemoval(f *Facts, c *clusterpb.BeginRemoval) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	if m == nil || c.GetCancel() {
		return nil
	}
	switch {
	case m.GetActivated() == 0:
		return nil // a member that was never activated holds no data
	case f.heard.Live(m, f.now):
	case f.heard.IsImpaired(m):
		return state.Unsafe("", "%s runs, but has no contact with the leader and cannot hand over its data: see `muster cluster status`", m.GetName())
	case !f.heard.Silent(m, f.now):
		return refuseIfJustElected(f, m)
	default:
		return state.Unsafe("", "%s %s and cannot hand over its data: start it, or use --force if it is permanently lost", m.GetName(), silentSince(f, m))
	}
	if contact, _ := f.heard.Of(m); c.GetBucketIsEnough() && !contact.Report.GetHasBucket() {
		return state.Unsafe("bucket_is_enough", "%s has no bucket: its blocks must be copied to other nodes", m.GetName())
	}
	if m.GetState() == clusterpb.MemberState_REMOVING {
		return nil
	}
	return f.st.CheckRemoval(m, health.AbsentOrDraining(f.Healths()))
}

func refuseIfJustElected(f *Facts, m *clusterpb.Member) *clusterpb.Refusal {
	return state.Unsafe("", "the leader was just elected and does not know yet whether node %s is running: try again in %v",
		state.Quote(m.GetName()), 2*f.timing.Fresh)
}

// silentSince describes how long a member has been silent, as a phrase to follow the member's name.
func silentSince(f *Facts, m *clusterpb.Member) string {
	if at := f.lastSeen(m.GetName()); !at.IsZero() {
		return fmt.Sprintf("has not responded since %s", at.UTC().Format(time.RFC3339))
	}
	return fmt.Sprintf("has not responded since %s became the leader", f.node)
}
