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

// candidate holds the properties of a member that matter for choosing voters.
type candidate struct {
	Name, Zone string
	Voter      bool
	Leader     bool
	// Active is false for joining nodes, which cannot become voters.
	Active bool
	// Leaving is true if the member is being removed, so that another member should replace it as a
	// voter.
	Leaving bool
	// Stable is true if the member has been continuously live for long enough to become a voter,
	// and is caught up with the log.
	Stable bool
	// Lasting is true if the member has been continuously live for long enough to become the second voter
	// of a two-node cluster. After that long, the leader stops waiting for a third node to join.
	Lasting bool
	// Silent is true if the member has been unreachable or impaired for so long that another member should
	// replace it as a voter.
	Silent bool
	// Away is true if the member's vote does not count at the moment, because it does not work or its
	// data directory was rolled back.
	Away bool
}

// chooseVoter returns the next node to promote or demote in order to reach the desired number of
// voters, all live and spread over as many zones as possible. It promotes first, so there may
// briefly be one voter too many but never one too few.
//
// With two voters, the failure of either stops the cluster. The first node therefore stays the only
// voter until two more nodes are ready, until it leaves, or until the second node is Lasting.
func chooseVoter(all []candidate) (promote, demote string) {
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Compare(a.Name, b.Name) })
	zones := map[string]int{} // number of voters per zone, not counting those that are long unreachable or being removed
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
		return "", nextToDemote(all, zones)
	}
	next := nextToPromote(all, zones)
	if next == nil || voters == 1 && heard == 1 && ready == 1 && !next.Lasting {
		return "", ""
	}
	if heard < want || zones[next.Zone] == 0 && votersShareZone(all, zones) && heard == voters {
		return next.Name, ""
	}
	return "", ""
}

// ready reports whether the member is a non-voter that could be promoted.
func (c *candidate) ready() bool { return !c.Voter && c.Active && c.Stable }

// nextToPromote returns the next member to promote, from the zone with the fewest voters.
func nextToPromote(all []candidate, zones map[string]int) *candidate {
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

// votersShareZone reports whether a voter other than the leader shares its zone with another voter.
func votersShareZone(all []candidate, zones map[string]int) bool {
	return slices.ContainsFunc(all, func(c candidate) bool {
		return c.Voter && !c.Silent && !c.Leaving && !c.Leader && zones[c.Zone] > 1
	})
}

// nextToDemote returns the voter to demote. It prefers a voter that is being removed, then a silent
// voter, then a voter from the zone with the most voters. It never returns the leader or a voter
// needed for the quorum. If the leader is being removed, only other leaving voters are demoted
// until it has transferred leadership.
func nextToDemote(all []candidate, zones map[string]int) string {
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

// isQuorumWithout reports whether the live voters still form a quorum after the named voter is
// demoted.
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

// candidates returns a candidate for each member in the Raft configuration.
func candidates(f *Facts) []candidate {
	voters := map[raft.ServerID]bool{}
	for _, s := range f.servers {
		voters[s.ID] = s.Suffrage == raft.Voter
	}
	settled := f.timing.Stable
	if len(f.st.Members()) <= health.SmallCluster {
		settled = f.timing.StableFew
	}
	// A member that has not applied the latest membership change may have stopped before it, so it
	// must not be promoted to voter yet.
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
			c.Stable = f.heard.Works(m, f.now) && f.now.Sub(h.Since) >= settled &&
				h.Report.GetApplied() >= changed && h.Report.GetApplied()+f.timing.SnapshotThreshold > f.st.Revision() &&
				found.wrong(m.GetName())+h.Report.GetGuards().GetHealing()+h.Report.GetGuards().GetHalted() == ""
			c.Lasting = f.now.Sub(h.Since) >= f.timing.Pair
		}
		c.Silent = f.now.Sub(f.heard.Worked(m)) > f.timing.Spare
		c.Away = !c.Leader && (!f.heard.Works(m, f.now) || found.older[m.GetName()] != "")
		out = append(out, c)
	}
	return out
}

// chooseVoters promotes members until no more are needed, or demotes one voter. Two voters tolerate
// no failure, so the third is promoted immediately after the second.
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

// promote makes a node a voter. The next task also sends it the CA's key, because any node that may
// become the leader must be able to sign certificates for joining nodes.
func (l *Term) promote(ctx context.Context, s raft.Server) error {
	name := raftdir.NodeName(s.ID)
	if err := l.e.Wait(ctx, l.e.Raft.AddVoter(s.ID, s.Address, 0, l.Timing.Wait)); err != nil {
		return fmt.Errorf("promote %s to voter: %w", name, err)
	}
	l.Log.Info("node promoted to voter", "node", name)
	l.Rounds.Notify()
	return nil
}

func (l *Term) demote(ctx context.Context, s raft.Server) error {
	name := raftdir.NodeName(s.ID)
	if err := l.e.Wait(ctx, l.e.Raft.DemoteVoter(s.ID, 0, l.Timing.Wait)); err != nil {
		return fmt.Errorf("demote %s to non-voter: %w", name, err)
	}
	l.Log.Info("node demoted to non-voter", "node", name)
	l.Rounds.Notify()
	return nil
}
