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
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Guard judges the changes that the leader is asked for.
type Guard struct {
	Name   string
	Raft   *consensus.Host
	Disk   *consensus.Disk
	Clock  *roster.Clock
	Gather func(*consensus.Engine) *Facts
}

// UnsafeNow refuses a change that the control state would accept and that is unsafe all
// the same: only the leader hears how the members are. It also completes commands with
// what it knows of them.
func (g *Guard) UnsafeNow(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) *clusterpb.Refusal {
	if r := g.Disk.Refusal(g.Name, g.Raft.State().FreesDisk(cmd)); r != nil {
		return r
	}
	if err := g.Raft.FSM.Versions.CheckCommand(cmd); err != nil {
		return state.Invalid("", "%s leads and has %v; finish the upgrade of all nodes first", g.Name, err)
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
	case *clusterpb.Command_RecoverCluster, *clusterpb.Command_RefoundCluster:
		return state.Unsafe("", "a cluster is recovered by a node without a leader only: `muster cluster recover --plan`")
	}
	return nil
}

// checkReplace refuses to replace a data directory whose server still answers; the leader
// asks it.
func checkReplace(heard *roster.Table, st *state.State, add *clusterpb.AddMember) *clusterpb.Refusal {
	m := st.Member(add.GetMember().GetName())
	if m == nil || !add.GetReplace() || bytes.Equal(st.Store(state.StoreOf(m.GetStore())).GetId(), add.GetStoreId()) {
		return nil
	}
	name := m.GetName()
	switch now := time.Now(); {
	case heard.Live(m, now):
		c, _ := heard.Of(m)
		return state.Unsafe(state.FieldReplace, "%s answers with its other data directory (store %d) at %s: heard %v ago, without a break since %s. Stop that server first, or give this node another --node-name",
			name, m.GetStore(), m.GetAddress(), now.Sub(c.Heard).Round(time.Millisecond), c.Since.UTC().Format(time.RFC3339))
	case !heard.Silent(m, now):
		return state.Unsafe(state.FieldReplace, "this leader has only begun and cannot tell yet whether %s answers with its other data directory: join again in %v", name, 2*heard.Fresh)
	default:
		return nil
	}
}

// gatherFromAll waits until each member was heard or counts as silent: a leader that
// has just begun has heard nobody yet.
func (g *Guard) gatherFromAll(ctx context.Context, e *consensus.Engine) *Facts {
	for {
		f := g.Gather(e)
		unknown := slices.ContainsFunc(f.st.Members(), func(m *clusterpb.Member) bool {
			return !f.heard.Live(m, f.now) && !f.heard.Silent(m, f.now)
		})
		if !unknown || g.Raft.Pause(ctx) != nil {
			return f
		}
	}
}

// refuseReset lets a voter give up its control state only if the others can elect a leader
// before Raft has noted that its vote is gone.
func refuseReset(f *Facts, name string) *clusterpb.Refusal {
	well, ill := votersWithout(f, finding{older: f.divergence().older}, name)
	votes := slices.ContainsFunc(f.servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && raftdir.NodeName(s.ID) == name
	})
	if !votes || len(well) > len(ill)+1 {
		return nil
	}
	why, next := "at most one other node votes", "let another node join"
	if down := strings.Join(ill, ", "); down != "" {
		why, next = down+" cannot vote", "start "+down+", or let another node join"
	}
	return state.Unsafe(state.FieldReset, "%s has a vote that the cluster needs while %s: giving it up could leave the cluster without a leader for good. Nothing was changed, and %s is still a member. To give up its control state all the same, first %s, and wait until that node votes",
		name, why, name, next)
}

// refuseRemove allows to remove a member by force only if it is down. The end of a
// removal in good order is decided by the leader itself.
func refuseRemove(f *Facts, c *clusterpb.RemoveMember) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	switch {
	case m == nil:
		return nil // applying says why
	case !c.GetForce():
		return state.Unsafe("", "a removal in good order ends by itself: begin it with `muster cluster remove %s`", m.GetName())
	case f.heard.Live(m, f.now):
		return state.Unsafe("", "node %s answers: stop it before it is removed by force", state.Quote(c.GetName()))
	case !f.heard.Silent(m, f.now):
		return tooEarly(f, m)
	default:
		return nil
	}
}

// refuseDrain allows to drain only a process that runs, and none that the quorum of a
// slot or a repair needs. It notes the process in the command.
func refuseDrain(f *Facts, c *clusterpb.DrainMember) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	if m == nil || c.GetUndo() {
		return nil
	}
	switch {
	case f.heard.Live(m, f.now):
		contact, _ := f.heard.Of(m)
		c.Process = contact.Report.GetProcess()
	case !f.heard.Silent(m, f.now):
		return tooEarly(f, m)
	default:
		return state.Unsafe("", "%s %s: there is no process to drain", m.GetName(), silentSince(f, m))
	}
	if m.GetState() != clusterpb.MemberState_ACTIVE {
		return nil
	}
	healths := f.Healths()
	if r := f.st.CheckDrain(m, health.AbsentOrDraining(healths).OrElse(health.RefusingSamples(healths))); r != nil {
		return r
	}
	if repair := health.RepairNeeding(f.st, healths, m, f.now.Add(-f.clockOffset).UnixMilli()); repair != nil {
		return state.Unsafe("", "%s may have the only copy of some samples: %s. Drain it when `muster cluster status` is HEALTHY again", m.GetName(), repair)
	}
	return nil
}

// refuseRemoval allows to begin only a removal that can end: the node runs and can hand
// its data over, and the others can take it.
func refuseRemoval(f *Facts, c *clusterpb.BeginRemoval) *clusterpb.Refusal {
	m := f.st.Member(c.GetName())
	if m == nil || c.GetCancel() {
		return nil
	}
	switch {
	case m.GetActivated() == 0:
		return nil // it has never held anything
	case f.heard.Live(m, f.now):
	case !f.heard.Silent(m, f.now):
		return tooEarly(f, m)
	default:
		return state.Unsafe("", "%s %s and cannot hand its data over: start it, or, if it is gone for good, use --force", m.GetName(), silentSince(f, m))
	}
	if contact, _ := f.heard.Of(m); c.GetBucketIsEnough() && !contact.Report.GetHasBucket() {
		return state.Unsafe("bucket_is_enough", "%s has no bucket: without one its blocks go to other nodes", m.GetName())
	}
	if m.GetState() == clusterpb.MemberState_REMOVING {
		return nil
	}
	return f.st.CheckRemoval(m, health.AbsentOrDraining(f.Healths()))
}

func tooEarly(f *Facts, m *clusterpb.Member) *clusterpb.Refusal {
	return state.Unsafe("", "this leader has only begun and cannot tell yet whether node %s answers: ask again in %v",
		state.Quote(m.GetName()), 2*f.timing.Fresh)
}

// silentSince says since when a member was not heard, in words that follow its name.
func silentSince(f *Facts, m *clusterpb.Member) string {
	if at := f.lastSeen(m.GetName()); !at.IsZero() {
		return fmt.Sprintf("has not been heard since %s", at.UTC().Format(time.RFC3339))
	}
	return fmt.Sprintf("has not been heard since %s began to lead", f.node)
}
