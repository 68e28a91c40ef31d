package certs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Only voters have the CA's key, in pki/ca.key, because any voter may become the leader and a
// leader must be able to admit nodes. Each node reports in its heartbeats which CA's key it has.
// The leader sends the key to voters that lack it and makes all other nodes delete it.

// saveCAKey saves a PEM-encoded CA key after checking that it belongs to this cluster's newest CA.
func (c *Keeper) saveCAKey(text []byte) error {
	key, err := pki.ParseKey(text)
	if err != nil {
		return fmt.Errorf("parse the CA key: %w", err)
	}
	bundle, err := c.Dir.Bundle()
	if err != nil {
		return err
	}
	if _, err := pki.NewCAFrom(bundle.Newest(), key); err != nil {
		return err
	}
	if err := c.Dir.SaveCAKey(key); err != nil {
		return err
	}
	c.NoteCAKey()
	return nil
}

// HandOver saves the CA's key that another member has sent.
func (c *Keeper) HandOver(key []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.saveCAKey(key)
}

// DropCAKeyFor deletes the CA's key if the requesting node is the leader, and reports whether it
// is. It checks the leader after acquiring the lock, because leadership may change while a renewal
// holds the lock.
func (c *Keeper) DropCAKeyFor(node string) (leads bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if leader, known := c.Finder.Leader(); !known || leader != node {
		return false, nil
	}
	return true, c.dropCAKey()
}

func (c *Keeper) dropCAKey() error {
	err := c.Dir.DropCAKey()
	c.NoteCAKey()
	return err
}

// NoteCAKey caches the fingerprint of the CA whose key this node has, for its heartbeats.
func (c *Keeper) NoteCAKey() {
	var held *pki.Fingerprint
	if ca, err := c.Dir.CA(); err == nil {
		f := ca.Fingerprint()
		held = &f
	}
	c.CAKey.Store(held)
	c.Report.Notify()
}

// settleCAKey activates the key of a new CA once this node trusts that CA, and deletes the CA key
// if this node was removed. The newest parameter is the fingerprint of the newest CA that this node
// trusts.
func (c *Keeper) settleCAKey(st *state.State, newest pki.Fingerprint) {
	if err := c.Dir.ActivateNextCAKey(); err != nil {
		c.Log.Error("cannot save the new CA key", "err", err)
	}
	if c.CAKey.Load() != nil && st.Removed(c.Name) != nil && st.Member(c.Name) == nil {
		if err := c.dropCAKey(); err != nil {
			c.Log.Error("cannot delete the CA key", "err", err)
		}
	}
	held := c.CAKey.Load()
	if held != nil && *held == newest {
		return // common case on voters: the key is already current
	}
	if ca, err := c.Dir.CA(); err == nil && (held == nil || *held != ca.Fingerprint()) {
		c.NoteCAKey()
	}
}

// hasCAKey reports whether the node that sent r has the key of the given CA.
func hasCAKey(r *clusterpb.Report, ca pki.Fingerprint) bool {
	return string(r.GetCaKey()) == string(ca[:])
}

// NewestCA returns the newest CA with its key. The error wraps pki.ErrNotFound if this node does
// not have that key.
func (c *Keeper) NewestCA() (*pki.CA, error) {
	trusted, err := committedCAs(c.Raft.State())
	if err != nil {
		return nil, err
	}
	ca, err := c.Dir.CA()
	if errors.Is(err, pki.ErrUnknownCAKey) || err == nil && ca.Fingerprint() != trusted.Fingerprint() {
		return nil, fmt.Errorf("load the key of the newest CA: %w", pki.ErrNotFound)
	}
	return ca, err
}

// DistributeCAKey is a leader task. It ensures that every live voter has the key of the newest CA
// and that no other member has a CA key.
func (c *Keeper) DistributeCAKey(ctx context.Context, e *consensus.Engine) error {
	held := c.CAKey.Load()
	if held == nil {
		return nil // this leader does not have the CA's key; a voter that has it will send it (see sendCAKeyToLeader)
	}
	give, take := planCAKey(*held, c.keyHolders(e))
	if len(give)+len(take) == 0 {
		return nil // usually no member needs a change, so skip loading and checking the CA's key, which takes a millisecond
	}
	ca, err := c.NewestCA()
	if errors.Is(err, pki.ErrNotFound) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the CA's key: %w", err)
	}
	var failed []error
	for _, node := range give {
		failed = append(failed, c.SendCAKey(ctx, node, ca.Key()))
	}
	for _, node := range take {
		failed = append(failed, c.SendCAKey(ctx, node, nil))
	}
	return errors.Join(failed...)
}

// keyHolder is a member that may have the CA's key.
type keyHolder struct {
	name   string
	voter  bool
	report *clusterpb.Report
}

// keyHolders returns the working members other than this node.
func (c *Keeper) keyHolders(e *consensus.Engine) []keyHolder {
	now, voters, health := time.Now(), e.Voters(), c.Contacts.Copy()
	var out []keyHolder
	for _, m := range c.Raft.State().Members() {
		if heard, ok := health.Of(m); ok && health.Works(m, now) && m.GetName() != c.Name {
			out = append(out, keyHolder{m.GetName(), voters[m.GetName()], heard.Report})
		}
	}
	return out
}

// planCAKey returns the members that need the CA's key and the members that must delete their key.
func planCAKey(ca pki.Fingerprint, members []keyHolder) (give, take []string) {
	for _, m := range members {
		switch {
		case m.report.GetCertificateExpiresMs() == 0:
			// Skip a member whose heartbeat has no certificate status, because it does not report
			// whether it has the CA's key either.
		case m.voter && !hasCAKey(m.report, ca):
			give = append(give, m.name)
		case !m.voter && len(m.report.GetCaKey()) > 0:
			take = append(take, m.name)
		}
	}
	return give, take
}

// sendCAKeyToLeader sends the newest CA's key to a leader that was elected before it received the
// key.
func (c *Keeper) sendCAKeyToLeader(ctx context.Context) {
	held := c.CAKey.Load()
	leader, ok := c.Finder.Leader()
	if !ok || leader == c.Name || held == nil {
		return
	}
	for _, h := range c.Healths() {
		r := h.GetReport()
		if r.GetNode() != leader || r.GetCertificateExpiresMs() == 0 || hasCAKey(r, *held) {
			continue
		}
		ca, err := c.NewestCA()
		if err != nil {
			return
		}
		if err := c.SendCAKey(ctx, leader, ca.Key()); err != nil && ctx.Err() == nil {
			c.Log.Warn("cannot send the CA key to the leader, which does not have it", "err", err)
		}
	}
}

// SendCAKey sends the CA's key to a node. A nil key makes the node delete its key.
func (c *Keeper) SendCAKey(ctx context.Context, node string, key *pki.Key) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timing.Wait)
	defer cancel()
	var text []byte
	if key != nil {
		var err error
		if text, err = key.PEM(); err != nil {
			return fmt.Errorf("send the CA's key: %w", err)
		}
	}
	conn, err := c.Door.Dial(ctx, node)
	if err == nil {
		_, err = clusterpb.NewControlClient(conn).HandOver(ctx, &clusterpb.HandOverRequest{CaKey: text})
	}
	if err != nil {
		return fmt.Errorf("send the CA's key to %s: %w", node, err)
	}
	return nil
}
