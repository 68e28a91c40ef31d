package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Transfers hands leadership from this node to another. It runs one transfer at a time and does not
// retry a failed transfer.
type Transfers struct {
	Name   string
	Timing timing.Timing
	Log    *slog.Logger
	Raft   *consensus.Host
	Finder roster.LeaderFinder
	Gather func(*consensus.Engine) *Facts
	// NoLeader returns an error that lists the missing voters.
	NoLeader func() error

	inProgress atomic.Bool
	failed     atomic.Pointer[failedTransfer]
}

// successorWanted holds the requirements for the next leader.
type successorWanted struct {
	// to is the name of the next leader. If it is empty, the current leader chooses.
	to string
	// minFreeBytes is the minimum free disk space of the successor, in bytes.
	minFreeBytes int64
	// staying, if true, excludes nodes that are draining or being removed.
	staying bool
}

// failedTransfer records the target and time of a failed leadership transfer.
type failedTransfer struct {
	to string
	at time.Time
}

// transferBackoff is how long a node that failed to take over leadership is skipped. Two transfers to
// a hung node can block a leader permanently (hashicorp/raft#696).
const transferBackoff = 30 * time.Second

// Transfer hands leadership to the named voter, or to the best voter if the name is empty. It must
// be called on the leader.
func (t *Transfers) Transfer(ctx context.Context, to string) error {
	e, err := t.Raft.Running()
	if err != nil {
		return err
	}
	return t.transfer(ctx, e, successorWanted{to: to})
}

// Request asks the current leader, local or remote, to transfer leadership, and returns the new
// leader's name.
func (t *Transfers) Request(ctx context.Context, to string, dry bool) (string, error) {
	e, err := t.Raft.Running()
	if err != nil {
		return "", err
	}
	ctx, cancel := t.Timing.Bound(ctx)
	defer cancel()
	var leader string
	if e.Leads() {
		leader, err = t.Here(ctx, e, to, dry)
	} else {
		leader, err = t.forward(ctx, e, to, dry)
	}
	if err != nil || dry {
		return leader, err
	}
	for {
		if now, ok := t.Finder.Of(e); ok && now == leader {
			return leader, nil
		}
		if t.Raft.Pause(ctx) != nil {
			return "", fmt.Errorf("%s accepted the transfer but has not been seen as the leader yet: check with `muster cluster status`", leader)
		}
	}
}

// Here handles a leadership transfer request on this node, which must be the leader.
func (t *Transfers) Here(ctx context.Context, e *consensus.Engine, to string, dry bool) (string, error) {
	if to == t.Name {
		return to, nil // the requested node is already the leader
	}
	f := t.Gather(e)
	if to != "" && f.st.Member(to) == nil {
		return "", &state.RefusedError{Refusal: state.NotFound("%s is not a member", state.Quote(to))}
	}
	want := successorWanted{to: to, staying: true}
	server, err := successor(f, want, t.failed.Load())
	if err != nil {
		return "", &state.RefusedError{Refusal: state.Unsafe("node", "transfer leadership: %v", err)}
	}
	want.to = raftdir.NodeName(server.ID)
	if dry {
		return want.to, nil
	}
	return want.to, t.transfer(ctx, e, want)
}

// forward sends a transfer request to the leader.
func (t *Transfers) forward(ctx context.Context, e *consensus.Engine, to string, dry bool) (string, error) {
	control, leader, err := t.Finder.Dial(ctx, e)
	if errors.Is(err, consensus.ErrNoLeader) {
		return "", t.NoLeader()
	}
	if err != nil {
		return "", err
	}
	answer, err := control.HandLeadership(ctx, &clusterpb.HandLeadershipRequest{To: to, DryRun: dry})
	if err != nil {
		return "", roster.SortCallError(leader, err)
	}
	if r := answer.GetRefusal(); r != nil {
		return "", &state.RefusedError{Refusal: r}
	}
	return answer.GetLeader(), nil
}

// transfer makes a single attempt to transfer leadership.
func (t *Transfers) transfer(ctx context.Context, e *consensus.Engine, want successorWanted) error {
	if !e.Leads() {
		leader, _ := t.Finder.Of(e)
		return fmt.Errorf("transfer leadership: %w: the leader is %s", consensus.ErrNotLeader, state.Quote(leader))
	}
	if !t.inProgress.CompareAndSwap(false, true) {
		return errors.New("transfer leadership: a transfer is already in progress")
	}
	defer t.inProgress.Store(false)
	server, err := successor(t.Gather(e), want, t.failed.Load())
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	if err := e.Transfer(ctx, server.ID); err != nil {
		t.failed.Store(&failedTransfer{raftdir.NodeName(server.ID), time.Now()})
		return fmt.Errorf("transfer leadership to %s: %w", raftdir.NodeName(server.ID), err)
	}
	t.Log.Info("leadership transferred", "to", raftdir.NodeName(server.ID))
	return nil
}

// successor returns the voter that should lead next: the live, healthy voter with the highest
// applied revision that meets the requirements. The failed parameter is the last failed transfer,
// or nil.
func successor(f *Facts, want successorWanted, failed *failedTransfer) (raft.Server, error) {
	found := f.divergence()
	var best raft.Server
	var reached uint64
	why := ""
	for _, server := range f.servers {
		name := raftdir.NodeName(server.ID)
		m := f.st.Member(name)
		if server.Suffrage != raft.Voter || name == f.node || m == nil || want.to != "" && name != want.to {
			continue
		}
		if why = cmp.Or(ineligibleReason(f, m, want, failed), found.wrong(name)); why != "" {
			continue
		}
		if c, _ := f.heard.Of(m); best.ID == "" || c.Report.GetApplied() > reached {
			best, reached = server, c.Report.GetApplied()
		}
	}
	switch {
	case best.ID != "":
		return best, nil
	case want.to != "" && f.st.Member(want.to) == nil:
		return best, fmt.Errorf("%s is not a member: `muster cluster members` lists the members", state.Quote(want.to))
	case want.to != "" && why == "":
		return best, fmt.Errorf("%s is not a voter: `muster cluster status` shows the voters", state.Quote(want.to))
	case want.to != "":
		return best, fmt.Errorf("%s %s", want.to, why)
	case want.minFreeBytes > 0:
		return best, fmt.Errorf("no other voter that responded in the last %s has %d MiB of disk left", f.timing.Fresh, want.minFreeBytes>>20)
	default:
		return best, fmt.Errorf("no other eligible voter has responded in the last %s", f.timing.Fresh)
	}
}

// ineligibleReason returns the reason why a voter cannot become the leader, as a phrase to follow its name, or
// "" if it can.
func ineligibleReason(f *Facts, m *clusterpb.Member, want successorWanted, failed *failedTransfer) string {
	c, _ := f.heard.Of(m)
	guards, off := c.Report.GetGuards(), c.Offset+f.clockOffset
	switch {
	case !f.heard.Live(m, f.now):
		return fmt.Sprintf("has not responded in the last %s", f.timing.Fresh)
	case f.heard.IsImpaired(m):
		return "is impaired: see `muster cluster status`"
	case guards.GetRaftFreeBytes() < want.minFreeBytes:
		return fmt.Sprintf("has %d MiB of disk left", guards.GetRaftFreeBytes()>>20)
	case guards.GetHalted() != "":
		return "has stopped applying the log: " + guards.GetHalted()
	case guards.GetHealing() != "":
		return "is refetching its control state"
	case off.Abs() > roster.MaxClockOffset:
		return fmt.Sprintf("has a clock that is %v off the median of the members' clocks", off.Round(time.Second))
	case want.staying && m.GetState() == clusterpb.MemberState_DRAINING:
		return "is draining"
	case want.staying && m.GetState() == clusterpb.MemberState_REMOVING:
		return "is being removed"
	case failed != nil && failed.to == m.GetName() && f.now.Sub(failed.at) < transferBackoff:
		return fmt.Sprintf("failed to take over %s ago: check its health, and try again no sooner than %s after that failure", f.now.Sub(failed.at).Round(time.Second), transferBackoff)
	default:
		return ""
	}
}
