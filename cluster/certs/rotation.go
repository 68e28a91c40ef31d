package certs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A CA rotation has the following steps. Every node stays trusted throughout.
//
//	1  The leader creates a key in pki/ca.next.key and commits the new CA's
//	   certificate, cross-signed by the old CA, alongside the old certificate.
//	2  Every node trusts both CAs (TrustCommittedCAs) and reports that in heartbeats.
//	3  The leader sends the new key to the voters (DistributeCAKey), which sign
//	   with it from then on.
//	4  Every node gets a certificate from the new CA (renewIfDue).
//	5  An operator requests to finish the rotation, which invalidates the old CA's
//	   tokens and client certificates.
//	6  The leader drops the old CA once every member has a certificate from the
//	   new CA (DropOldCAs).
//
// Each step depends only on the state and the heartbeats, so any leader can continue. If the leader
// is permanently lost between steps 1 and 3, the new key is lost too, and the rotation must be
// restarted with another new CA.

// maxCAs is the maximum number of CAs that are trusted at the same time.
const maxCAs = 4

// PrepareRotation creates the new CA for a RotateCa command. The key comes from newKey and stays on
// this node until the change is committed.
func (c *Keeper) PrepareRotation(cmd *clusterpb.Command, newKey func() (*pki.Key, error)) *clusterpb.Refusal {
	r := cmd.GetRotateCa()
	if r == nil {
		return nil
	}
	now := cmp.Or(c.Clock.Earliest(), c.Clock.Now()) // ignore a recent forward clock jump, because a CA that is not valid yet would lock out all members
	c.mu.Lock()
	defer c.mu.Unlock()
	st := c.Raft.State()
	bundle, err := committedCAs(st)
	if err != nil {
		return state.Unsafe("", "the cluster's CA certificates cannot be read: %v", err)
	}
	if len(bundle.Certificates()) >= maxCAs {
		return state.LimitReached("", "%d CAs are trusted already: `muster cert rotate-ca --finish` drops the old ones", maxCAs)
	}
	r.Again = false
	if st.Cluster().GetCaRotation() != nil {
		if !c.caKeyIsLost(bundle.Fingerprint()) {
			return nil // a rotation is already in progress, so applying the command will refuse it with a reason
		}
		r.Again = true
	}
	ca, err := c.Dir.CA()
	if errors.Is(err, pki.ErrNotFound) {
		return state.Unsafe("", "%s is the leader and does not have the CA's key yet: try again in a minute", c.Name)
	}
	if err != nil {
		return state.Unsafe("", "load the CA key: %v", err)
	}
	rotated, err := addCA(bundle, st.Cluster().GetId(), ca, newKey, now)
	if err != nil {
		return state.Unsafe("", "create the new CA: %v", err)
	}
	r.CaCertificates = rotated.PEM()
	return nil
}

// addCA adds a new CA to the bundle, cross-signed by the current CA.
func addCA(bundle *pki.Bundle, clusterID string, current *pki.CA, newKey func() (*pki.Key, error), now time.Time) (*pki.Bundle, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	next, err := pki.NewCAWith(key, clusterID, now)
	if err != nil {
		return nil, err
	}
	return bundle.Rotated(current, next, now)
}

// caKeyIsLost reports whether no live member has the key of the given CA. It returns false while a
// new leader is still waiting for the members' first reports.
func (c *Keeper) caKeyIsLost(ca pki.Fingerprint) bool {
	if held := c.CAKey.Load(); held != nil && *held == ca {
		return false
	}
	now, health := time.Now(), c.Contacts.Copy()
	for _, m := range c.Raft.State().Members() {
		heard, ok := health.Of(m)
		switch {
		case m.GetName() == c.Name:
		case ok && health.Live(m, now) && hasCAKey(heard.Report, ca):
			return false
		case !ok && !health.Silent(m, now):
			return false
		}
	}
	return true
}

// DropOldCAs is a leader task. It completes a rotation that an operator has asked to finish, once
// every member has a certificate from the newest CA.
func (c *Keeper) DropOldCAs(ctx context.Context, commit func(context.Context, *clusterpb.Command) error) error {
	st := c.Raft.State()
	if !st.Cluster().GetCaRotation().GetRetiring() {
		return nil
	}
	bundle, err := committedCAs(st)
	if err != nil {
		return err
	}
	if len(membersWithout(bundle.Fingerprint(), st, c.Healths())) > 0 {
		return nil
	}
	return commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_RetireCa{
		RetireCa: &clusterpb.RetireCA{Drop: true, CaCertificates: bundle.Newest().PEM()},
	}})
}

// WithoutNewCA returns the members that are not known to have a certificate from the newest CA.
func (c *Keeper) WithoutNewCA() []string {
	st := c.Raft.State()
	bundle, err := committedCAs(st)
	if err != nil {
		return nil
	}
	return membersWithout(bundle.Fingerprint(), st, c.Healths())
}

// membersWithout returns the members that are not known to have a certificate from the given CA,
// including members that have never reported.
func membersWithout(ca pki.Fingerprint, st *state.State, heard []*clusterpb.Health) []string {
	var out []string
	for _, m := range st.Members() {
		has := slices.ContainsFunc(heard, func(h *clusterpb.Health) bool {
			r := h.GetReport()
			return r.GetNode() == m.GetName() && h.GetLastContactMs() >= 0 && bytes.Equal(r.GetCertificateCa(), ca[:])
		})
		if !has {
			out = append(out, m.GetName())
		}
	}
	return out
}
