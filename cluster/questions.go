package cluster

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
)

// State is the control state at this node's revision. It is never nil and never
// goes backwards; call Barrier first to get the newest one.
func (n *Node) State() *state.State { return n.fsm.State() }

// Credentials are the certificate that this node shows and the CAs that it trusts;
// nil while it belongs to no cluster.
func (n *Node) Credentials() *pki.Credentials { return n.cfg.Door.Credentials() }

// ClockOffset is this node's clock minus the cluster time; 0 before the first heartbeat.
func (n *Node) ClockOffset() time.Duration { return n.clock.Offset() }

// Time is the cluster time: the median of the members' clocks. The leader stamps it onto
// every change, so that the state's times do not depend on who leads.
func (n *Node) Time() time.Time { return n.clock.Now() }

// EarliestTime is a time that has certainly passed, or the zero time. Samples that it does not
// call expired must still be repaired and handed over.
func (n *Node) EarliestTime() time.Time { return n.clock.Earliest() }

// DeletionTime is the only time by which data may be deleted. While the cluster time or this
// node's control state is in doubt it is the zero time, at which nothing has expired.
func (n *Node) DeletionTime() time.Time {
	if n.Doubt() != "" || n.Outdated() != "" {
		return time.Time{}
	}
	return n.clock.DeletionTime()
}

// Leader is the node that leads, as far as this one knows.
func (n *Node) Leader() (string, bool) { return n.finder.Leader() }

// Dismissal is nil while this node takes part in its cluster, or belongs to none.
// Otherwise it is a *DismissedError: the node was removed, replaced, or left behind
// by a recovery. This lasts over restarts.
func (n *Node) Dismissal() error { return n.members.Dismissal() }

// LastHeard is when a member was last heard by this node or by the leader; zero: never.
func (n *Node) LastHeard(name string) time.Time {
	last := n.sightings.Last(name)
	for _, h := range n.Health() {
		if ms := h.GetLastContactMs(); h.GetReport().GetNode() == name && ms >= 0 {
			if at := time.Now().Add(-time.Duration(ms) * time.Millisecond); at.After(last) {
				last = at
			}
		}
	}
	return last
}

// AddressOf is where a node's member door is: what the node itself announced last,
// else what the state says, else where it was before this node started. A node that
// was dismissed gets no addresses: it must not call the others.
func (n *Node) AddressOf(name string) (string, bool) { return n.members.AddressOf(name) }

// RenewCertificate gets this node a new certificate for the key it has.
func (n *Node) RenewCertificate(ctx context.Context) error {
	if _, err := n.raft.Running(); err != nil {
		return err
	}
	return n.certs.Renew(ctx, false)
}

// IssueCertificate records a client's certificate and has it signed by a node that has
// the CA's key. A *state.RefusedError says why the cluster refused it.
func (n *Node) IssueCertificate(ctx context.Context, r state.CertificateRequest) (*state.SignedCertificate, error) {
	return n.certs.Issue(ctx, r, n.Propose)
}

// MembersWithoutNewCA are the members that are not known to have a certificate of the newest CA.
// While there are any, old CAs are not dropped.
func (n *Node) MembersWithoutNewCA() []string { return n.certs.WithoutNewCA() }

// TransferLeadership hands leadership to a voter that was heard a moment ago;
// "" leaves the choice to the node. Only the leader can. One transfer runs at a
// time, and none is tried twice.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	return n.transfers.Transfer(ctx, to)
}

// HandLeadership has the leader, wherever it is, hand over to the named voter,
// or to one of its choice; it is asked once. It answers who leads then, when
// this node knows it too. With dry it only says who would.
func (n *Node) HandLeadership(ctx context.Context, to string, dry bool) (string, error) {
	return n.transfers.Request(ctx, to, dry)
}

// Barrier is a linearizable read point, on whichever node: when it returns,
// State has every change that was answered before it was called. Readers that
// wait at the same time share one. The revision is this node's.
func (n *Node) Barrier(ctx context.Context) (uint64, error) { return n.proposals.Barrier(ctx) }
