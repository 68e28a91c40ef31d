package leader

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// candidate is what the choice of voters needs to know of a member.
type candidate struct {
	Name, Zone string
	Voter      bool
	Leader     bool
	// Active is false for joining nodes: they get no vote.
	Active bool
	// Leaving members are being removed: others vote in their place.
	Leaving bool
	// Stable members were heard without a break for long enough, and follow the log.
	Stable bool
	// Lasting members were heard without a break for so long that a cluster of two is
	// probably meant to stay one.
	Lasting bool
	// Silent members were not heard for so long that others should vote in their place.
	Silent bool
	// Away members were not heard a moment ago, or their vote does not count.
	Away bool
}

// chooseVoter returns the node to promote or the one to demote, if the voters are not as
// they should be: as many as wanted, all of them heard, in as many zones as possible. It
// promotes first: for a moment there may be a voter too many, never one too few.
//
// Two voters need each other. So the first one votes alone until two more can vote, or until
// it leaves, or until the second has lasted.
func chooseVoter(all []candidate) (promote, demote string) {
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(a.Name, b.Name) })
	zones := map[string]int{} // voters that are heard
	active, voters, heard, ready := 0, 0, 0, 0
	for _, c := range all {
		if c.ready() {
			ready++
		}
		if c.Active {
			active++
		}
		if c.Voter {
			voters++
		}
		if c.Voter && !c.Silent && !c.Leaving {
			heard++
			zones[c.Zone]++
		}
	}
	want := health.DesiredVoters(active)
	if voters > want {
		return "", surplus(all, zones)
	}
	next := newcomer(all, zones)
	if next == nil || voters == 1 && heard == 1 && ready == 1 && !next.Lasting {
		return "", ""
	}
	if heard < want || zones[next.Zone] == 0 && crowded(all, zones) && heard == voters {
		return next.Name, ""
	}
	return "", ""
}

// ready says whether the member has no vote and could get one.
func (c *candidate) ready() bool { return !c.Voter && c.Active && c.Stable }

// newcomer is the member to get the next vote: one of the zone with the fewest voters.
func newcomer(all []candidate, zones map[string]int) *candidate {
	var best *candidate
	for i := range all {
		c := &all[i]
		if !c.ready() {
			continue
		}
		if best == nil || zones[c.Zone] < zones[best.Zone] {
			best = c
		}
	}
	return best
}

// crowded says whether a voter that does not lead shares its zone with another.
func crowded(all []candidate, zones map[string]int) bool {
	return slices.ContainsFunc(all, func(c candidate) bool {
		return c.Voter && !c.Silent && !c.Leaving && !c.Leader && zones[c.Zone] > 1
	})
}

// surplus is the voter to lose its vote: one that is being removed, else a silent one,
// else one of the zone with the most voters; never the leader, and none without which the others
// are no quorum. While the leader is being removed there is none: it hands over first.
func surplus(all []candidate, zones map[string]int) string {
	for _, c := range all {
		if c.Voter && c.Leaving && !c.Leader && isQuorumWithout(all, c.Name) {
			return c.Name
		}
	}
	if slices.ContainsFunc(all, func(c candidate) bool { return c.Leader && c.Leaving }) {
		return ""
	}
	var worst *candidate
	for i := range all {
		c := &all[i]
		if !c.Voter || c.Leader {
			continue
		}
		switch {
		case worst == nil,
			c.Silent && !worst.Silent,
			c.Silent == worst.Silent && zones[c.Zone] >= zones[worst.Zone]:
			worst = c
		}
	}
	if worst == nil || !isQuorumWithout(all, worst.Name) {
		return ""
	}
	return worst.Name
}

// isQuorumWithout says whether the voters that are there can go on if one loses its vote.
func isQuorumWithout(all []candidate, name string) bool {
	there, away := 0, 0
	for _, c := range all {
		switch {
		case !c.Voter || c.Name == name:
		case c.Away:
			away++
		default:
			there++
		}
	}
	return there > away
}

// candidates describes the members that are servers of Raft.
func candidates(f *Facts) []candidate {
	voters := map[raft.ServerID]bool{}
	for _, s := range f.servers {
		voters[s.ID] = s.Suffrage == raft.Voter
	}
	settled := f.timing.Stable
	if len(f.st.Members()) <= health.SmallCluster {
		settled = f.timing.StableFew
	}
	// One that has not applied the last change of a member may have stopped before it.
	var changed uint64
	for _, m := range f.st.Members() {
		changed = max(changed, m.GetVersion())
	}
	found := f.divergence()
	var out []candidate
	for _, m := range f.st.Members() {
		id := raftdir.ServerIDOf(f.st, m)
		voter, known := voters[id]
		if !known {
			continue
		}
		c := candidate{
			Name: m.GetName(), Zone: m.GetZone(), Voter: voter, Active: state.Eligible(m),
			Leader: id == f.local, Leaving: m.GetState() == clusterpb.MemberState_REMOVING,
		}
		if h, ok := f.heard.Of(m); ok {
			c.Stable = f.heard.Live(m, f.now) && f.now.Sub(h.Since) >= settled &&
				h.Report.GetApplied() >= changed && h.Report.GetApplied()+f.timing.SnapshotThreshold > f.st.Revision() &&
				found.wrong(m.GetName())+h.Report.GetGuards().GetHealing()+h.Report.GetGuards().GetHalted() == ""
			c.Lasting = f.now.Sub(h.Since) >= f.timing.Pair
		}
		c.Silent = f.now.Sub(f.heard.Heard(m)) > f.timing.Spare
		c.Away = !c.Leader && (!f.heard.Live(m, f.now) || found.older[m.GetName()] != "")
		out = append(out, c)
	}
	return out
}

// chooseVoters gives votes until nobody wants one, or takes one. Two voters are a quorum only
// together, so the third one follows the second at once.
func (l *Term) chooseVoters(ctx context.Context) error {
	f := l.gather()
	promote, demote := chooseVoter(candidates(f))
	for _, s := range f.servers {
		switch raftdir.NodeName(s.ID) {
		case promote:
			if err := l.promote(ctx, s); err != nil {
				return err
			}
			return l.chooseVoters(ctx)
		case demote:
			return l.demote(ctx, s)
		}
	}
	return nil
}

// promote gives a node a vote. The next task gives it the CA's key too: a node that may lead
// must be able to sign certificates for nodes that join.
func (l *Term) promote(ctx context.Context, s raft.Server) error {
	name := raftdir.NodeName(s.ID)
	if err := l.e.Wait(ctx, l.e.Raft.AddVoter(s.ID, s.Address, 0, l.Timing.Wait)); err != nil {
		return fmt.Errorf("give %s a vote: %w", name, err)
	}
	l.Log.Info("node has a vote", "node", name)
	l.Rounds.Notify()
	return nil
}

func (l *Term) demote(ctx context.Context, s raft.Server) error {
	name := raftdir.NodeName(s.ID)
	if err := l.e.Wait(ctx, l.e.Raft.DemoteVoter(s.ID, 0, l.Timing.Wait)); err != nil {
		return fmt.Errorf("take the vote of %s: %w", name, err)
	}
	l.Log.Info("node has no vote any more", "node", name)
	l.Rounds.Notify()
	return nil
}
