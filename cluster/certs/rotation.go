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

// A new CA replaces the old one in these steps, and every node is trusted all the time:
//
//	1 the leader makes a key, keeps it in pki/ca.next.key, and commits the new
//	  CA's certificate beside the old one's, cross-signed by the old CA
//	2 every node trusts both CAs (TrustCommittedCAs) and says so in its heartbeats
//	3 the leader gives the new key to the voters (DistributeCAKey), which sign with
//	  it from then on
//	4 every node gets a certificate of the new CA (renewIfDue)
//	5 an operator asks to finish the rotation: tokens and clients' certificates of
//	  the old CA end with it
//	6 the leader drops the old CA once every member has a certificate of the new
//	  one (DropOldCAs)
//
// Each step follows from the state and the heartbeats, so that any leader can continue.
// If a leader is lost for good between 1 and 3, the new key is lost with it, and the
// rotation has to be started once more, with yet another CA.

// maxCAs is how many CAs are trusted at once, at most.
const maxCAs = 4

// PrepareRotation makes the new CA for a command that asks for one. Its key comes from
// newKey and stays on this node until the change is committed.
func (c *Keeper) PrepareRotation(cmd *clusterpb.Command, newKey func() (*pki.Key, error)) *clusterpb.Refusal {
	r := cmd.GetRotateCa()
	if r == nil {
		return nil
	}
	now := cmp.Or(c.Clock.Earliest(), c.Clock.Now()) // a CA that is not valid yet would lock all members out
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
			return nil // the state refuses it, with the reason
		}
		r.Again = true
	}
	ca, err := c.Dir.CA()
	if errors.Is(err, pki.ErrNotFound) {
		return state.Unsafe("", "%s leads and does not have the CA's key yet: ask again in a minute", c.Name)
	}
	if err != nil {
		return state.Unsafe("", "the CA's key: %v", err)
	}
	rotated, err := addCA(bundle, st.Cluster().GetId(), ca, newKey, now)
	if err != nil {
		return state.Unsafe("", "make the new CA: %v", err)
	}
	r.CaCertificates = rotated.PEM()
	return nil
}

// addCA adds a new CA, which the current one cross-signs.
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

// caKeyIsLost says whether no member that is heard has the key of that CA. A leader that
// has only begun has not heard of all members yet: then the key does not count as lost.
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

// DropOldCAs is a task of the leader: it ends a rotation that an operator has asked to
// finish, once every member has a certificate of the newest CA.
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

// WithoutNewCA are the members that are not known to have a certificate of the newest CA.
func (c *Keeper) WithoutNewCA() []string {
	st := c.Raft.State()
	bundle, err := committedCAs(st)
	if err != nil {
		return nil
	}
	return membersWithout(bundle.Fingerprint(), st, c.Healths())
}

// membersWithout are the members that are not known to have a certificate of that CA; one
// that was never heard is among them.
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
