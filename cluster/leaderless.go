package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Voter is a node whose vote counts, and when this node last heard of it.
type Voter struct {
	Name, Address string
	Missing       bool
	// Since is when it was last heard, before this node's start included; zero:
	// never.
	Since time.Time
	// Error is why it could not be reached since; "": it was not tried.
	Error string
	// WentBack is why its vote does not count though it runs; "": it does.
	WentBack string
}

// NoLeaderError says which voters are missing. It wraps ErrNoLeader.
type NoLeaderError struct {
	Voters []Voter
	// Since is when this node last knew a leader, before its start included;
	// zero: never.
	Since time.Time
	// Node is the node that says so, and Revision that of the state which it serves
	// meanwhile.
	Node     string
	Revision uint64
	// Writes says what happens to written samples meanwhile.
	Writes string
}

func (e *NoLeaderError) Unwrap() error { return consensus.ErrNoLeader }

// Needed is how many voters elect a leader.
func (e *NoLeaderError) Needed() int { return len(e.Voters)/2 + 1 }

// Missing are the voters that are not heard.
func (e *NoLeaderError) Missing() []Voter {
	var out []Voter
	for _, v := range e.Voters {
		if v.Missing {
			out = append(out, v)
		}
	}
	return out
}

func (e *NoLeaderError) Error() string {
	var missing []string
	for _, v := range e.Missing() {
		missing = append(missing, v.Name)
	}
	since := ""
	if !e.Since.IsZero() {
		since = " since " + e.Since.UTC().Format(time.RFC3339)
	}
	text := fmt.Sprintf("no leader%s: %d voters, %d needed, %d reachable", since, len(e.Voters), e.Needed(), len(e.Voters)-len(missing))
	if len(missing) > 0 {
		text += "; missing " + strings.Join(missing, ", ")
	}
	if back := e.wentBack(); len(back) > 0 {
		text += "; the data directories of " + strings.Join(back, ", ") + " went back in time, and their votes do not count"
	}
	return text
}

// wentBack are the voters that run with an older data directory.
func (e *NoLeaderError) wentBack() []string {
	var names []string
	for _, v := range e.Voters {
		if v.WentBack != "" {
			names = append(names, v.Name)
		}
	}
	return names
}

// Next is what to do.
func (e *NoLeaderError) Next() string {
	var names []string
	for _, v := range e.Missing() {
		if v.WentBack == "" {
			names = append(names, v.Name)
		}
	}
	switch {
	case len(e.Voters) == 0:
		return "bring another member back: this node knows no voter yet"
	case len(e.Voters)-len(e.Missing()) >= e.Needed():
		return "an election is under way or its messages do not arrive: ask again, then look at the log of " + e.Voters[0].Name
	case len(names) == 0 && len(e.wentBack()) > 0:
		return "muster cluster recover --plan says which node has the newest control state: recover there"
	default:
		return fmt.Sprintf("start %s; if they are lost for good: muster cluster recover --plan", strings.Join(names, " or "))
	}
}

// noLeader is the error of a request that needs a leader while there is none.
func (n *Node) noLeader() error {
	e, outside := n.proposals.member()
	if outside != nil {
		return outside
	}
	err := &NoLeaderError{Since: n.sightings.LastLeader(), Node: n.cfg.Name, Revision: n.fsm.Applied()}
	now := time.Now()
	for _, server := range e.Servers() {
		if server.Suffrage != raft.Voter {
			continue
		}
		v := Voter{Name: raftdir.NodeName(server.ID)}
		v.Address, _ = n.AddressOf(v.Name)
		if v.Name != n.cfg.Name {
			v.Since = n.sightings.Last(v.Name)
			// What was heard before this node's start tells since when a voter is
			// missing, not that it is there.
			v.Missing = v.Since.Before(e.Began) || now.Sub(v.Since) > n.cfg.Timing.Fresh
			v.Error = n.sightings.Failure(v.Name)
			v.WentBack = n.wentBack(v.Name)
		} else {
			v.WentBack = n.generation.Outdated()
		}
		v.Missing = v.Missing || v.WentBack != ""
		err.Voters = append(err.Voters, v)
	}
	err.Writes = health.DescribeWrites(n.State(), absentWith(err.Missing(), n.healthAlone(e), n.cfg.Timing.Fresh, n.State()))
	return err
}

// absentWith says which members take no samples: the missing voters, and members that are
// silent or refuse them.
func absentWith(missing []Voter, healths []*clusterpb.Health, fresh time.Duration, st *state.State) state.Absence {
	why := map[string]string{}
	absent := health.NotHeardFor(healths, fresh).OrElse(health.RefusingSamples(healths))
	for _, m := range st.Members() {
		why[m.GetName()] = absent(m)
	}
	for _, v := range missing {
		why[v.Name] = "is missing"
	}
	return func(m *clusterpb.Member) string { return why[m.GetName()] }
}

// MissesRevocations is why this node may accept credentials that were revoked, though others
// knew of that: "" while it knows as much as a cluster remembers. Without a leader, a voter that
// went back in time may have forgotten what only it and a missing one knew.
func (n *Node) MissesRevocations() string {
	e := n.raft.Engine()
	if why := n.generation.Outdated(); why != "" || e == nil {
		return why
	}
	if _, led := n.finder.Of(e); led {
		return ""
	}
	for name, votes := range e.Voters() {
		if why := n.wentBack(name); votes && why != "" {
			return "no leader has confirmed it, and " + name + " has no vote: " + why
		}
	}
	return ""
}

// wentBack is how the directory of another member is older than others know it, as it has
// told this node last.
func (n *Node) wentBack(name string) string {
	if c, ok := n.contacts.Copy().Of(n.State().Member(name)); ok {
		return c.Report.GetGuards().GetWentBack()
	}
	return ""
}

// hopeless says whether a request should fail at once instead of waiting for a leader: there
// was none for a while, and too few voters are heard to elect one.
func (n *Node) hopeless() bool {
	e := n.raft.Engine()
	if e == nil {
		return false
	}
	now := time.Now()
	if now.Sub(e.Began) < n.cfg.Timing.Hold || now.Sub(n.sightings.LastLeader()) < n.cfg.Timing.Hold {
		return false
	}
	var alone *NoLeaderError
	return errors.As(n.noLeader(), &alone) && len(alone.Voters)-len(alone.Missing()) < alone.Needed()
}

// healthAlone is how the members are, as far as this node knows without a leader: from the
// last leader, from what members have reported since, and from when they were last heard.
func (n *Node) healthAlone(e *consensus.Engine) []*clusterpb.Health {
	now, st := time.Now(), n.State()
	told := map[string]*clusterpb.Health{}
	for _, h := range n.view.Members(now) {
		told[h.GetReport().GetNode()] = h
	}
	roles, heard := e.Roles(), n.contacts.Copy()
	out := make([]*clusterpb.Health, 0, len(st.Members()))
	for _, m := range st.Members() {
		h := told[m.GetName()]
		if h == nil {
			h = &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName()}, LastContactMs: -1, FreshMs: n.cfg.Timing.Fresh.Milliseconds()}
		}
		if h.Role = roles[m.GetName()]; h.Role == "" {
			h.Role = state.RoleNonVoter
		}
		if c, ok := heard.Of(m); ok {
			h.Report = proto.CloneOf(c.Report)
		}
		if seen := n.sightings.Last(m.GetName()); !seen.IsZero() {
			h.LastContactMs = max(now.Sub(seen).Milliseconds(), 0)
		}
		if m.GetName() == n.cfg.Name {
			h.Report, h.LastContactMs = n.reports.Own(n.cfg.Clock()), 0
		}
		out = append(out, h)
	}
	return out
}

// reachText says why a call to a node failed, without the text that gRPC adds.
func reachText(node string, err error) string {
	text := status.Convert(err).Message()
	if _, dial, ok := strings.Cut(text, "Error while dialing: "); ok {
		dial = strings.TrimSuffix(dial, `"`)
		if _, cause, ok := strings.Cut(dial, ": "); ok && strings.HasPrefix(dial, "dial "+node+" at ") {
			return cause // the address is told anyway
		}
		return dial
	}
	if status.Code(err) == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) {
		return "no answer in time"
	}
	return text
}
