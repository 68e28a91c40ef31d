package cluster

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
)

// State returns this node's current control state. It is never nil and never goes backwards. Call
// Barrier first for a linearizable read.
func (n *Node) State() *state.State { return n.fsm.State() }

// Credentials returns this node's certificate and trusted CAs, or nil while it belongs to no
// cluster.
func (n *Node) Credentials() *pki.Credentials { return n.cfg.Door.Credentials() }

// ClockOffset returns this node's clock minus the cluster time. It is 0 before the first heartbeat.
func (n *Node) ClockOffset() time.Duration { return n.clock.Offset() }

// Time returns the cluster time: the median of the members' clocks. The leader timestamps every
// change with it, so that times in the state do not depend on the leader's own clock.
func (n *Node) Time() time.Time { return n.clock.Now() }

// EarliestTime returns a lower bound of the true current time that allows for wrong clocks, or the
// zero time if none is known. Samples that are still within retention at that time must be repaired
// and copied to their new stores.
func (n *Node) EarliestTime() time.Time { return n.clock.Earliest() }

// DeletionTime returns the time that must be used for deleting expired data. While the cluster time
// or this node's control state cannot be trusted, it returns the zero time, at which nothing has
// expired.
func (n *Node) DeletionTime() time.Time {
	if n.Doubt() != "" || n.Outdated() != "" || n.Stale() != "" {
		return time.Time{}
	}
	return n.clock.DeletionTime()
}

// Leader returns the name of the leader, as far as this node knows.
func (n *Node) Leader() (string, bool) { return n.finder.Leader() }

// Dismissal returns a *DismissedError if this node was removed, replaced or excluded by a recovery,
// and nil otherwise. A dismissal persists across restarts.
func (n *Node) Dismissal() error { return n.members.Dismissal() }

// LastHeard returns the last contact of this node or the leader with a member, or the zero time.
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

// AddressOf returns the address of a node's member port. It prefers the address that the node last
// reported, then the control state, then the address saved before this node started. If this node
// is no longer a member, it returns no addresses, because the node must not contact its former
// peers.
func (n *Node) AddressOf(name string) (string, bool) { return n.members.AddressOf(name) }

// RenewCertificate obtains a new certificate for this node's existing key.
func (n *Node) RenewCertificate(ctx context.Context) error {
	if _, err := n.raft.Running(); err != nil {
		return err
	}
	return n.certs.Renew(ctx, false)
}

// IssueCertificate records a client certificate and has it signed by a node that has the CA's key.
// If the cluster refuses it, the error is a *state.RefusedError.
func (n *Node) IssueCertificate(ctx context.Context, r state.CertificateRequest) (*state.SignedCertificate, error) {
	return n.certs.Issue(ctx, r, n.Propose)
}

// MembersWithoutNewCA returns the members that are not known to have a certificate from the newest
// CA. Old CAs are kept while there are any.
func (n *Node) MembersWithoutNewCA() []string { return n.certs.WithoutNewCA() }

// TransferLeadership transfers leadership to the named live voter, or to the best voter if to is
// empty. It must be called on the leader. Only one transfer runs at a time, and it is not retried.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	return n.transfers.Transfer(ctx, to)
}

// HandLeadership asks the current leader, local or remote, to transfer leadership to the named
// voter, or to a voter of its choice. The request is not retried. It returns the new leader's name
// once this node has seen the change. In a dry run it only returns the chosen successor.
func (n *Node) HandLeadership(ctx context.Context, to string, dry bool) (string, error) {
	if err := n.recheckCaller(ctx); err != nil {
		return "", err
	}
	return n.transfers.Request(ctx, to, dry)
}

// Barrier provides a linearizable read on any node: when it returns, State includes every change
// acknowledged before the call. Concurrent callers share one read point. It returns this node's
// applied revision.
func (n *Node) Barrier(ctx context.Context) (uint64, error) { return n.proposals.Barrier(ctx) }
