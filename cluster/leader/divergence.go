package leader

import (
	"cmp"
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// observed is the hash of a node's state at a revision.
type observed struct{ revision, hash uint64 }

// observations are the hashes in a report: of the state now, and at the last check.
func observations(r *clusterpb.Report) []observed {
	var out []observed
	if r.GetStateHash() != 0 {
		out = append(out, observed{r.GetApplied(), r.GetStateHash()})
	}
	if at := (observed{r.GetCheckRevision(), r.GetCheckHash()}); at.hash != 0 && (len(out) == 0 || at != out[0]) {
		out = append(out, at)
	}
	return out
}

// divergent compares the hashes that members report at the same revision. It returns the
// nodes that differ from a majority of the voters, with the revision, and the revisions
// at which voters differ and there is no majority.
func divergent(reports []*clusterpb.Report, voters map[string]bool) (names map[string]uint64, split []uint64) {
	votes := map[observed]int{}
	hashes := map[uint64]int{} // different hashes of voters by revision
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

// finding says what is wrong with the members' control states: a text for each node.
type finding struct {
	// diverged states differ from the majority's. disputed ones are those of voters that
	// differ while there is no majority.
	diverged, disputed map[string]string
	// older ones are of data directories that went back in time.
	older map[string]string
}

// wrong is why a node's control state must not count; "": it does.
func (f finding) wrong(node string) string { return cmp.Or(f.diverged[node], f.older[node]) }

// Diverged is how many members have a control state that is not the majority's.
func (f *Facts) Diverged() int {
	found := f.divergence()
	return len(found.diverged) + len(found.disputed)
}

// divergence compares the control states of the members that were heard lately.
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
					found.disputed[r.GetNode()] = fmt.Sprintf("the voters' control states differ at revision %d and none is the majority's", revision)
				}
			}
		}
	}
	return found
}

// divergedVoter is a voter whose control state is wrong or old, if there is one. It may lose its
// vote if the others are a quorum without it; otherwise there is an error.
func divergedVoter(f *Facts, found finding) (raft.Server, bool, error) {
	for _, s := range f.servers {
		name := raftdir.NodeName(s.ID)
		if s.Suffrage != raft.Voter || found.wrong(name) == "" {
			continue
		}
		if well, ill := votersWithout(f, found, name); len(well) <= len(ill) {
			return s, false, fmt.Errorf("%s keeps its vote though %s: too few other voters are heard", name, found.wrong(name))
		}
		return s, true, nil
	}
	return raft.Server{}, false, nil
}

// votersWithout are the voters other than this one: those that are heard and whose state is
// right, and the rest. The former are a quorum of both if they are more.
func votersWithout(f *Facts, found finding, without string) (well, ill []string) {
	for _, s := range f.servers {
		name := raftdir.NodeName(s.ID)
		if s.Suffrage != raft.Voter || name == without {
			continue
		}
		if m := f.st.Member(name); m != nil && found.wrong(name) == "" && (name == f.node || f.heard.Live(m, f.now)) {
			well = append(well, name)
		} else {
			ill = append(ill, name)
		}
	}
	return well, ill
}

// compareStates raises the alarm, once for each finding, and acts if there is a majority
// to go by: a leader whose own state is wrong hands over; a voter whose state is wrong
// loses its vote, and then fetches its state anew, or follows the log if it is only old. Without a majority nobody knows which
// state is right, and no node is stopped.
func (l *Term) compareStates(ctx context.Context) error {
	f := l.gather()
	found := f.divergence()
	if text := fmt.Sprint(found); text != l.finding {
		l.finding = text
		for name, why := range found.diverged {
			l.Log.Error("control states differ", "node", name, "what", why)
		}
		for name, why := range found.older {
			l.Log.Error("a member went back in time", "node", name, "what", why)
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
