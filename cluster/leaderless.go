package cluster

import (
	"cmp"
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

// Voter describes the reachability of a Raft voter from this node.
type Voter struct {
	Name, Address string
	Missing       bool
	// Since is the time of the last contact, even if it was before this node started. It is zero if
	// there was none.
	Since time.Time
	// Error is the latest error in connecting to the voter since the last contact, or "" if no
	// connection was attempted.
	Error string
	// WentBack describes a rollback of the voter's data directory. If it is set, the vote does not
	// count although the node is running.
	WentBack string
}

// NoLeaderError reports that there is no leader and lists the missing voters. It wraps ErrNoLeader.
type NoLeaderError struct {
	Voters []Voter
	// Since is the last time at which this node knew a leader, even if it was before this node
	// started. It is zero if the node never knew one.
	Since time.Time
	// Node is the name of the reporting node, and Revision the revision of the state that it is
	// serving.
	Node     string
	Revision uint64
	// Writes describes the effect of the outage on sample writes.
	Writes string
	// LedPeer is a member that does have a leader, or "".
	LedPeer string
}

func (e *NoLeaderError) Unwrap() error { return consensus.ErrNoLeader }

// Needed returns the number of voters required to elect a leader.
func (e *NoLeaderError) Needed() int { return len(e.Voters)/2 + 1 }

// Missing returns the voters that are unreachable or rolled back.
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

// wentBack returns the names of the voters that run with a rolled-back data directory.
func (e *NoLeaderError) wentBack() []string {
	var names []string
	for _, v := range e.Voters {
		if v.WentBack != "" {
			names = append(names, v.Name)
		}
	}
	return names
}

// Next returns the suggested next step for the operator.
func (e *NoLeaderError) Next() string {
	var names []string
	for _, v := range e.Missing() {
		if v.WentBack == "" {
			names = append(names, v.Name)
		}
	}
	switch {
	case e.LedPeer != "":
		return fmt.Sprintf("%s has a leader, which %s cannot reach: run `muster cluster status` on %s", e.LedPeer, e.Node, e.LedPeer)
	case len(e.Voters) == 0:
		return "start another member: this node does not know any voter yet"
	case len(e.Voters)-len(e.Missing()) >= e.Needed():
		return "an election is in progress or its messages are being lost: try again, then check the log of " + e.Voters[0].Name
	case len(names) == 0 && len(e.wentBack()) > 0:
		return "muster cluster recover --plan shows which node has the newest control state: recover there"
	default:
		return fmt.Sprintf("start %s; if they are permanently lost: muster cluster recover --plan", strings.Join(names, " or "))
	}
}

// WhyNoLeader explains, without a request to another node, why this node knows no leader. On a member, the
// error is a *NoLeaderError.
func (n *Node) WhyNoLeader() error { return n.noLeader() }

// noLeader builds the error for a request that needs a leader while there is none.
func (n *Node) noLeader() error {
	e, outside := n.proposals.member()
	if outside != nil {
		return outside
	}
	err := &NoLeaderError{Since: n.sightings.LastLeader(), Node: n.cfg.Name, Revision: n.fsm.Applied(), LedPeer: n.links.PeerWithLeader()}
	now := time.Now()
	for _, server := range e.Servers() {
		if server.Suffrage != raft.Voter {
			continue
		}
		v := Voter{Name: raftdir.NodeName(server.ID)}
		v.Address, _ = n.AddressOf(v.Name)
		if v.Name != n.cfg.Name {
			v.Since = n.sightings.Last(v.Name)
			// A contact from before this node's start shows since when a voter has been missing,
			// but does not prove that it is up.
			v.Missing = v.Since.Before(e.Began) || now.Sub(v.Since) > n.cfg.Timing.Fresh
			v.Error = n.sightings.Failure(v.Name)
			v.WentBack = n.wentBack(v.Name)
		} else {
			v.WentBack = n.generation.Outdated()
		}
		v.Missing = v.Missing || v.WentBack != ""
		err.Voters = append(err.Voters, v)
	}
	err.Writes = health.DescribeWrites(n.State(), absentWith(err.Missing(), n.healthWithoutLeader(e), n.cfg.Timing.Fresh, n.State()))
	return err
}

// absentWith returns a function that reports why a member accepts no samples: it is one of the
// missing voters, does not respond, or refuses samples.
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

// MissesRevocations returns the reason why this node may accept revoked credentials, or "" if its
// state is as current as the cluster's. While there is no leader, a rolled-back voter may have lost
// a revocation that only it and a missing voter had stored.
func (n *Node) MissesRevocations() string {
	e := n.raft.Engine()
	if why := cmp.Or(n.generation.Outdated(), n.Stale()); why != "" || e == nil {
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

// wentBack returns the description of a data directory rollback in another member's latest
// heartbeat, or "" if there is none.
func (n *Node) wentBack(name string) string {
	if c, ok := n.contacts.Copy().Of(n.State().Member(name)); ok {
		return c.Report.GetGuards().GetWentBack()
	}
	return ""
}

// cannotElect reports whether a request should fail immediately instead of waiting for a leader: there
// has been no leader for a while, and too few voters are reachable to elect one.
func (n *Node) cannotElect() bool {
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

// healthWithoutLeader returns the members' health while there is no leader. It combines the last leader's
// list, the members' reports since then, and the last-contact times.
func (n *Node) healthWithoutLeader(e *consensus.Engine) []*clusterpb.Health {
	now, st := time.Now(), n.State()
	fromLeader := map[string]*clusterpb.Health{}
	for _, h := range n.view.Members(now) {
		fromLeader[h.GetReport().GetNode()] = h
	}
	roles, heard := e.Roles(), n.contacts.Copy()
	out := make([]*clusterpb.Health, 0, len(st.Members()))
	for _, m := range st.Members() {
		h := fromLeader[m.GetName()]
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
	health.MarkImpaired(st, out, true)
	return out
}

// connectionErrorText returns the cause of a failed call to a node, without the text that gRPC adds.
func connectionErrorText(node string, err error) string {
	text := status.Convert(err).Message()
	if _, dial, ok := strings.Cut(text, "Error while dialing: "); ok {
		dial = strings.TrimSuffix(dial, `"`)
		if _, cause, ok := strings.Cut(dial, ": "); ok && strings.HasPrefix(dial, "dial "+node+" at ") {
			return cause // omit the node's address from the error text, because it is reported separately
		}
		return dial
	}
	if status.Code(err) == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded) {
		return "timed out"
	}
	return text
}
