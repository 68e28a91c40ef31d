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

// Only voters have the CA's key, in pki/ca.key: any of them may lead, and a leader must be
// able to let nodes in. Each node says in its heartbeats which CA's key it has; the leader
// sends the key to voters that lack it and takes it from all others.

// saveCAKey saves the CA's key (PEM), after a check that it is the newest CA's of this
// cluster.
func (c *Keeper) saveCAKey(text []byte) error {
	key, err := pki.ParseKey(text)
	if err != nil {
		return fmt.Errorf("the CA's key: %w", err)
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

// DropCAKeyFor deletes the CA's key if the node that asks for it leads, and says whether that one does.
// It looks under the lock, which a renewal may hold for longer than a leader lasts.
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

// NoteCAKey remembers which CA's key this node has, for its heartbeats.
func (c *Keeper) NoteCAKey() {
	var held *pki.Fingerprint
	if ca, err := c.Dir.CA(); err == nil {
		f := ca.Fingerprint()
		held = &f
	}
	c.CAKey.Store(held)
	c.Report.Notify()
}

// settleCAKey makes the key of a new CA the current one once this node trusts that CA. A
// node that was removed drops its key. newest is the newest CA that this node trusts.
func (c *Keeper) settleCAKey(st *state.State, newest pki.Fingerprint) {
	if err := c.Dir.ActivateNextCAKey(); err != nil {
		c.Log.Error("the new CA's key cannot be saved", "err", err)
	}
	if c.CAKey.Load() != nil && st.Removed(c.Name) != nil && st.Member(c.Name) == nil {
		if err := c.dropCAKey(); err != nil {
			c.Log.Error("the CA's key cannot be deleted", "err", err)
		}
	}
	held := c.CAKey.Load()
	if held != nil && *held == newest {
		return // as on nearly every voter
	}
	if ca, err := c.Dir.CA(); err == nil && (held == nil || *held != ca.Fingerprint()) {
		c.NoteCAKey()
	}
}

// hasCAKey says whether a report's node has the key of that CA.
func hasCAKey(r *clusterpb.Report, ca pki.Fingerprint) bool {
	return string(r.GetCaKey()) == string(ca[:])
}

// NewestCA is the newest CA with its key. The error wraps pki.ErrNotFound if this node has
// not that key.
func (c *Keeper) NewestCA() (*pki.CA, error) {
	trusted, err := committedCAs(c.Raft.State())
	if err != nil {
		return nil, err
	}
	ca, err := c.Dir.CA()
	if errors.Is(err, pki.ErrUnknownCAKey) || err == nil && ca.Fingerprint() != trusted.Fingerprint() {
		return nil, fmt.Errorf("the key of the newest CA: %w", pki.ErrNotFound)
	}
	return ca, err
}

// DistributeCAKey is a task of the leader: each voter that is heard has the key of the
// newest CA, and no other member has any.
func (c *Keeper) DistributeCAKey(ctx context.Context, e *consensus.Engine) error {
	held := c.CAKey.Load()
	if held == nil {
		return nil // a voter that has it sends it: sendCAKeyToLeader
	}
	give, take := planCAKey(*held, c.keyHolders(e))
	if len(give)+len(take) == 0 {
		return nil // as nearly always: reading and checking the key costs a millisecond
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

// keyHolders are the other members that were heard a moment ago.
func (c *Keeper) keyHolders(e *consensus.Engine) []keyHolder {
	now, voters, health := time.Now(), e.Voters(), c.Contacts.Copy()
	var out []keyHolder
	for _, m := range c.Raft.State().Members() {
		if heard, ok := health.Of(m); ok && health.Live(m, now) && m.GetName() != c.Name {
			out = append(out, keyHolder{m.GetName(), voters[m.GetName()], heard.Report})
		}
	}
	return out
}

// planCAKey decides which members get the key of this CA, and which lose the key that they
// have.
func planCAKey(ca pki.Fingerprint, members []keyHolder) (give, take []string) {
	for _, m := range members {
		switch {
		case m.report.GetCertificateExpiresMs() == 0:
			// A node that reports no certificate does not report the key either.
		case m.voter && !hasCAKey(m.report, ca):
			give = append(give, m.name)
		case !m.voter && len(m.report.GetCaKey()) > 0:
			take = append(take, m.name)
		}
	}
	return give, take
}

// sendCAKeyToLeader gives the newest CA's key to a leader that lacks it because it was
// elected before it got one.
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
			c.Log.Warn("the leader has no CA key and does not take it", "err", err)
		}
	}
}

// SendCAKey gives a node the CA's key; with nil it takes the key away.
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
