package leader

import (
	"cmp"
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// observedHash is the hash of a node's state at a revision.
type observedHash struct{ revision, hash uint64 }

// observations returns the control state hashes in a member's heartbeat: one at its current
// revision, and one at the last CheckState command, where all members record a hash.
func observations(r *clusterpb.Report) []observedHash {
	var out []observedHash
	if r.GetStateHash() != 0 {
		out = append(out, observedHash{r.GetApplied(), r.GetStateHash()})
	}
	if at := (observedHash{r.GetCheckRevision(), r.GetCheckHash()}); at.hash != 0 && (len(out) == 0 || at != out[0]) {
		out = append(out, at)
	}
	return out
}

// divergent compares the hashes that members report at the same revision. It returns the
// nodes that differ from a majority of the voters, with the revision, and the revisions
// at which voters differ and there is no majority.
func divergent(reports []*clusterpb.Report, voters map[string]bool) (names map[string]uint64, split []uint64) {
	votes := map[observedHash]int{}
	hashes := map[uint64]int{} // number of distinct hashes among voters, by revision
	for _, r := range reports {
		if !voters[r.GetNode()] {
			continue
		}
		for _, at := range observations(r) {
			if votes[at] == 0 {
				hashes[at.revision]++
			}
			votes[at]++
		}
	}
	truth := map[uint64]uint64{}
	for k, n := range votes {
		if n > len(voters)/2 {
			truth[k.revision] = k.hash
		}
	}
	names = map[string]uint64{}
	for _, r := range reports {
		for _, at := range observations(r) {
			if want, ok := truth[at.revision]; ok && at.hash != want {
				names[r.GetNode()] = max(names[r.GetNode()], at.revision)
			}
		}
	}
	for revision, n := range hashes {
		if _, ok := truth[revision]; !ok && n > 1 {
			split = append(split, revision)
		}
	}
	return names, split
}

// finding describes the problems with the members' control states. Each map holds a message per
// node name.
type finding struct {
	// diverged lists nodes whose control state differs from the majority's. The disputed
	// map lists voters whose states differ while no state has a majority.
	diverged, disputed map[string]string
	// older lists nodes whose data directory was rolled back.
	older map[string]string
}

// wrong returns the reason why a node's control state must not be trusted, or "".
func (f finding) wrong(node string) string { return cmp.Or(f.diverged[node], f.older[node]) }

// Diverged returns the number of members whose control state differs from the majority's, or from
// another voter's if there is no majority.
func (f *Facts) Diverged() int {
	found := f.divergence()
	return len(found.diverged) + len(found.disputed)
}

// divergence compares the control states of the live members.
func (f *Facts) divergence() finding {
	voters := map[string]bool{}
	for _, s := range f.servers {
		if s.Suffrage == raft.Voter {
			voters[raftdir.NodeName(s.ID)] = true
		}
	}
	found := finding{map[string]string{}, map[string]string{}, map[string]string{}}
	var reports []*clusterpb.Report
	for _, m := range f.st.Members() {
		if f.heard.Live(m, f.now) {
			c, _ := f.heard.Of(m)
			reports = append(reports, c.Report)
			if why := c.Report.GetGuards().GetWentBack(); why != "" {
				found.older[m.GetName()] = why
			}
		}
	}
	names, split := divergent(reports, voters)
	for name, revision := range names {
		found.diverged[name] = fmt.Sprintf("its control state differs from the majority's at revision %d", revision)
	}
	for _, revision := range split {
		for _, r := range reports {
			for _, at := range observations(r) {
				if voters[r.GetNode()] && at.revision == revision {
					found.disputed[r.GetNode()] = fmt.Sprintf("the voters' control states differ at revision %d and there is no majority", revision)
				}
			}
		}
	}
	return found
}

// divergedVoter returns a voter whose control state has diverged or was rolled back, if there is
// one. It returns an error if the other voters would have no quorum after demoting it.
func divergedVoter(f *Facts, found finding) (raft.Server, bool, error) {
	for _, s := range f.servers {
		name := raftdir.NodeName(s.ID)
		if s.Suffrage != raft.Voter || found.wrong(name) == "" {
			continue
		}
		if healthy, unhealthy := votersWithout(f, found, name); len(healthy) <= len(unhealthy) {
			return s, false, fmt.Errorf("%s remains a voter although %s: too few other voters are live", name, found.wrong(name))
		}
		return s, true, nil
	}
	return raft.Server{}, false, nil
}

// votersWithout splits the voters, except the named one, into healthy voters, which are live and
// have a correct control state, and the rest. The healthy voters form a quorum if they outnumber
// the rest.
func votersWithout(f *Facts, found finding, without string) (healthy, unhealthy []string) {
	for _, s := range f.servers {
		name := raftdir.NodeName(s.ID)
		if s.Suffrage != raft.Voter || name == without {
			continue
		}
		if m := f.st.Member(name); m != nil && found.wrong(name) == "" && (name == f.node || f.heard.Works(m, f.now)) {
			healthy = append(healthy, name)
		} else {
			unhealthy = append(unhealthy, name)
		}
	}
	return healthy, unhealthy
}

// compareStates logs each divergence once and acts on it if a majority agrees on the correct state.
// A diverged leader resigns. A diverged voter is demoted and then refetches its state; a
// rolled-back voter is demoted and then catches up with the log. Without a majority the correct
// state is unknown, and no action is taken.
func (l *Term) compareStates(ctx context.Context) error {
	f := l.gather()
	found := f.divergence()
	if text := fmt.Sprint(found); text != l.finding {
		l.finding = text
		for name, why := range found.diverged {
			l.Log.Error("control states differ", "node", name, "what", why)
		}
		for name, why := range found.older {
			l.Log.Error("member's data directory was rolled back", "node", name, "what", why)
		}
		for name, why := range found.disputed {
			l.Log.Error("control states differ", "node", name, "what", why, "next", "compare `muster cluster events -o json` of these nodes, then restore a snapshot")
		}
	}
	if why := found.diverged[f.node]; why != "" {
		return l.resign(ctx, cannotLead, why)
	}
	voter, ok, err := divergedVoter(f, found)
	if !ok {
		return err
	}
	return l.demote(ctx, voter)
}
