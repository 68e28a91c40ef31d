package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/links"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// roundsPerFresh is the number of rounds of pings within Timing.Fresh.
const roundsPerFresh = 3

func (n *Node) newLinks() *links.Monitor {
	return links.New(links.Config{
		Name:    n.cfg.Name,
		Process: n.process,
		Round:   max(n.cfg.Timing.Report, n.cfg.Timing.Fresh/roundsPerFresh),
		State:   n.State,
		Applied: n.fsm.Applied,
		Stall:   n.diskStall,
		Ping:    n.ping,
		Log:     n.log,
	})
}

// currentRaft implements links.Raft. Pings continue while Raft is stopped, because the node still serves requests.
type currentRaft struct{ host *consensus.Host }

func (r currentRaft) Leads() bool {
	e := r.host.Engine()
	return e != nil && e.Leads()
}

func (r currentRaft) Voters() map[string]bool {
	if e := r.host.Engine(); e != nil {
		return e.Voters()
	}
	return nil
}

func (r currentRaft) Abandon(pause time.Duration) {
	if e := r.host.Engine(); e != nil {
		e.Abandon(pause)
	}
}

// diskStall returns the age of the oldest unfinished operation on Raft's disk or the samples' disk.
func (n *Node) diskStall() time.Duration {
	stall := max(n.watchdog.Silent(time.Now()), n.generation.Stall())
	if n.cfg.DiskStall != nil {
		stall = max(stall, n.cfg.DiskStall())
	}
	return stall
}

func (n *Node) ping(ctx context.Context, node string, own *clusterpb.Condition) (*clusterpb.Condition, error) {
	conn, err := n.cfg.Door.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	response, err := clusterpb.NewControlClient(conn).Ping(ctx, &clusterpb.PingRequest{Condition: own})
	if err != nil {
		return nil, errors.New(connectionErrorText(node, err))
	}
	return response.GetCondition(), nil
}

// withHungDisks marks the members whose pings report a hung disk. A leader with a hung disk abandons its term before
// its list shows the cause.
func (n *Node) withHungDisks(all []*clusterpb.Health) []*clusterpb.Health {
	for _, l := range n.links.SelfCheck().GetFaultyLinks() {
		if l.GetDiskHangs() && l.GetError() == "" {
			health.Of(all, l.GetNode()).Impaired = health.HungDisk()
		}
	}
	return all
}

// Stale returns the reason why this node must refuse writes and credentials, or "": it has long lacked a revision
// that its peers have, which may revoke a token.
func (n *Node) Stale() string { return n.links.Stale() }

// IsWithdrawn reports whether a partial failure has made this node unready.
func (n *Node) IsWithdrawn() bool { return n.links.Withdrawal() != nil }

// Awaited returns a context that is done as soon as a query should try to do without a member.
func (n *Node) Awaited(node string) context.Context { return n.links.Awaited(node) }
