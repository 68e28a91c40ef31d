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

// Transfers hand leadership from this node to another: one at a time, and none is tried
// twice.
type Transfers struct {
	Name   string
	Timing timing.Timing
	Log    *slog.Logger
	Raft   *consensus.Host
	Finder roster.LeaderFinder
	Gather func(*consensus.Engine) *Facts
	// NoLeader is the error that says which voters are missing.
	NoLeader func() error

	underWay atomic.Bool
	failed   atomic.Pointer[failedTransfer]
}

// successorWanted is what the next leader has to be.
type successorWanted struct {
	// to is its name; "" leaves the choice to the leader.
	to string
	// room is how many bytes its disk must have left.
	room int64
	// staying excludes nodes that drain or are being removed.
	staying bool
}

// failedTransfer is the last transfer that failed.
type failedTransfer struct {
	to string
	at time.Time
}

// afterFailure is how long a node that has not taken leadership over is not asked again:
// two transfers to a hung node can stop a leader for good (hashicorp/raft#696).
const afterFailure = 30 * time.Second

// Transfer hands leadership to a voter, or with "" to the best one. Only the leader can.
func (t *Transfers) Transfer(ctx context.Context, to string) error {
	e, err := t.Raft.Running()
	if err != nil {
		return err
	}
	return t.transfer(ctx, e, successorWanted{to: to})
}

// Request has the leader, wherever it is, hand over, and says who leads then.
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
			return "", fmt.Errorf("%s took leadership over and has not been heard as the leader yet: `muster cluster status` shows who leads", leader)
		}
	}
}

// Here answers a request on the leader.
func (t *Transfers) Here(ctx context.Context, e *consensus.Engine, to string, dry bool) (string, error) {
	if to == t.Name {
		return to, nil // it leads already
	}
	f := t.Gather(e)
	if to != "" && f.st.Member(to) == nil {
		return "", &state.RefusedError{Refusal: state.NotFound("%s is no member", state.Quote(to))}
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

// forward sends a request to the leader.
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

// transfer hands leadership over once.
func (t *Transfers) transfer(ctx context.Context, e *consensus.Engine, want successorWanted) error {
	if !e.Leads() {
		leader, _ := t.Finder.Of(e)
		return fmt.Errorf("transfer leadership: %w: %s is", consensus.ErrNotLeader, state.Quote(leader))
	}
	if !t.underWay.CompareAndSwap(false, true) {
		return errors.New("transfer leadership: a transfer is under way")
	}
	defer t.underWay.Store(false)
	server, err := successor(t.Gather(e), want, t.failed.Load())
	if err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	if err := e.Transfer(ctx, server.ID); err != nil {
		t.failed.Store(&failedTransfer{raftdir.NodeName(server.ID), time.Now()})
		return fmt.Errorf("transfer leadership to %s: %w", raftdir.NodeName(server.ID), err)
	}
	t.Log.Info("leadership handed over", "to", raftdir.NodeName(server.ID))
	return nil
}

// successor is the voter that may lead next: one that is live and well, and has applied
// the most. failed is the last transfer that failed; nil: none.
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
		if why = cmp.Or(unfit(f, m, want, failed), found.wrong(name)); why != "" {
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
		return best, fmt.Errorf("%s is no member: `muster cluster members` lists them", state.Quote(want.to))
	case want.to != "" && why == "":
		return best, fmt.Errorf("%s has no vote: `muster cluster status` shows who has", state.Quote(want.to))
	case want.to != "":
		return best, fmt.Errorf("%s %s", want.to, why)
	case want.room > 0:
		return best, fmt.Errorf("no other voter that was heard in the last %s has %d MiB of disk left", f.timing.Fresh, want.room>>20)
	default:
		return best, fmt.Errorf("no other voter that stays was heard in the last %s", f.timing.Fresh)
	}
}

// unfit is why a voter cannot lead next, in words that follow its name; "": it can.
func unfit(f *Facts, m *clusterpb.Member, want successorWanted, failed *failedTransfer) string {
	c, _ := f.heard.Of(m)
	guards, off := c.Report.GetGuards(), c.Offset+f.clockOffset
	switch {
	case !f.heard.Live(m, f.now):
		return fmt.Sprintf("was not heard in the last %s", f.timing.Fresh)
	case guards.GetRaftFreeBytes() < want.room:
		return fmt.Sprintf("has %d MiB of disk left", guards.GetRaftFreeBytes()>>20)
	case guards.GetHalted() != "":
		return "applies nothing more: " + guards.GetHalted()
	case guards.GetHealing() != "":
		return "is fetching its control state anew"
	case off.Abs() > roster.MaxClockOffset:
		return fmt.Sprintf("has a clock that is %v off the median of the members' clocks", off.Round(time.Second))
	case want.staying && m.GetState() == clusterpb.MemberState_DRAINING:
		return "is draining"
	case want.staying && m.GetState() == clusterpb.MemberState_REMOVING:
		return "is being removed"
	case failed != nil && failed.to == m.GetName() && f.now.Sub(failed.at) < afterFailure:
		return fmt.Sprintf("did not take over %s ago: see how it is before it is asked again, %s later at the earliest", f.now.Sub(failed.at).Round(time.Second), afterFailure)
	default:
		return ""
	}
}
