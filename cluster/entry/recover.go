package entry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// RecoverRequest holds the parameters of `cluster recover --as-sole-voter`.
type RecoverRequest struct {
	// Confirm must equal the cluster's name.
	Confirm string
	// Actor and Source are recorded in the cluster's event list.
	Actor, Source string
}

// RecoverResult describes a recovered cluster.
type RecoverResult struct {
	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Incarnation uint64 `json:"incarnation"`
	Revision    uint64 `json:"revision"`
	// Backup is the path of the backup of the previous control state.
	Backup string `json:"backup"`
	// Rejoin lists the members that must join again.
	Rejoin []string `json:"rejoin"`
	// NewCA is true if the recovery has created a new CA.
	NewCA bool `json:"new_ca,omitempty"`
}

// Recover makes this node the only voter, using its own control state, and increments the cluster's
// incarnation number, which counts its recoveries. It is meant for a cluster that has lost most of
// its voters. Sample reads and writes continue meanwhile. Recover is refused if there is a leader,
// if the reachable voters can elect one, or if another reachable node has a newer control state.
func (f *Formation) Recover(ctx context.Context, r RecoverRequest) (*RecoverResult, error) {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	old, err := f.running()
	if err != nil {
		return nil, err
	}
	if name := f.Raft.State().Cluster().GetName(); r.Confirm != name {
		return nil, &state.RefusedError{Refusal: state.Invalid("confirm", "this is the cluster %s: pass --confirm %s to recover it", name, name)}
	}
	plan, err := f.RecoveryPlan(ctx)
	if err != nil {
		return nil, err
	}
	if plan.Refusal != "" {
		return nil, &state.RefusedError{Refusal: state.Unsafe("", "%s", plan.Refusal)}
	}
	f.Log.Warn("recovering the cluster with this node as its only voter", "cluster", plan.Cluster, "actor", r.Actor, "source", r.Source)
	result := &RecoverResult{
		Cluster: plan.Cluster, Node: f.Name, Backup: consensus.BakPath(f.DataDir, time.Now()), Rejoin: []string{},
	}
	for _, s := range plan.Members {
		if !s.Here {
			result.Rejoin = append(result.Rejoin, s.Node)
		}
	}
	e, ca, err := f.recoverWith(ctx, old, r, result.Backup)
	if err != nil {
		return nil, fmt.Errorf("recover: %w", err)
	}
	result.NewCA = ca != nil
	f.Generation.Accept()
	f.Raft.Use(e)
	if err := f.awaitRecovered(ctx, e, ca); err != nil {
		return nil, fmt.Errorf("recover: the cluster was recovered, but this node must be restarted: %w", err)
	}
	st := f.Raft.State()
	result.Incarnation, result.Revision = st.Cluster().GetIncarnation(), st.Revision()
	f.Raft.TidyBaks()
	f.Log.Warn("cluster recovered", "incarnation", result.Incarnation, "revision", result.Revision, "backup", result.Backup)
	return result, nil
}

// recoverWith restarts Raft with this node as the only server. On failure it restarts Raft with its
// previous state. The returned CA is nil unless a new CA was created.
func (f *Formation) recoverWith(ctx context.Context, old *consensus.Engine, r RecoverRequest, backup string) (*consensus.Engine, *pki.CA, error) {
	restart := func(err error) (*consensus.Engine, *pki.CA, error) {
		e, failed := f.Raft.StartEngine()
		if failed != nil {
			return nil, nil, errors.Join(err, fmt.Errorf("restart this node: %w", failed))
		}
		f.Raft.Use(e)
		return nil, nil, err
	}
	if err := old.Close(); err != nil {
		f.Log.Error("stopping raft failed", "err", err)
	}
	if err := raftdir.Copy(ctx, f.Raft.Dir(), backup); err != nil {
		return restart(err)
	}
	ca, made, err := f.caForRecovery()
	if err != nil {
		return restart(err)
	}
	store, err := f.Raft.OpenStore()
	if err != nil {
		return restart(err)
	}
	st, err := f.writeSoleVoter(store, r, made)
	if err != nil {
		return restart(errors.Join(err, store.Close()))
	}
	f.Raft.FSM.Begin(st, store)
	e, err := f.Raft.RunRaft(store)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("the cluster was recovered, but this node must be restarted: %w", err), store.Close())
	}
	if made == nil {
		ca = nil // the CA is unchanged, so this node needs no new certificate
	}
	return e, ca, nil
}

// caForRecovery returns the CA for the recovered cluster. If this node does not have the current
// CA's key, it creates a new CA and also returns the new PEM bundle to trust.
func (f *Formation) caForRecovery() (ca *pki.CA, trusted []byte, err error) {
	if ca, err = f.Certs.NewestCA(); !errors.Is(err, pki.ErrNotFound) {
		return ca, nil, err
	}
	if ca, err = pki.NewCA(f.Raft.State().Cluster().GetId(), time.Now()); err != nil {
		return nil, nil, err
	}
	both, err := pki.ParseBundle(append(bytes.Clone(f.Raft.State().Cluster().GetCaCertificates()), ca.Bundle().PEM()...))
	if err != nil {
		return nil, nil, fmt.Errorf("parse the CA certificates: %w", err)
	}
	if err := f.Certs.Dir.SaveBundle(both); err != nil {
		return nil, nil, err
	}
	if err := f.Certs.Dir.SaveCAKey(ca.Key()); err != nil {
		return nil, nil, err
	}
	f.Log.Warn("CA key was lost with the other voters; created a new CA", "ca", ca.Fingerprint().Short())
	return ca, both.PEM(), nil
}

// writeSoleVoter atomically writes the recovered state and a Raft configuration that contains only
// this node.
func (f *Formation) writeSoleVoter(store *raftdir.Store, r RecoverRequest, ca []byte) (*state.State, error) {
	st, err := store.ReplayAll(f.Raft.FSM.Versions, f.Raft.FSM.Step)
	if err != nil {
		return nil, err
	}
	last, err := store.LastIndex()
	if err != nil {
		return nil, err
	}
	at, err := store.EntryTime(last)
	if err != nil {
		return nil, err
	}
	next, res := st.Apply(last+state.RevisionGap, &clusterpb.Command{
		Actor: r.Actor, Source: r.Source, TimeMs: max(time.Now().UnixMilli(), 0),
		Change: &clusterpb.Command_RecoverCluster{RecoverCluster: &clusterpb.RecoverCluster{
			Node: f.Name, Known: last, KnownMs: at, CaCertificates: ca,
		}},
	})
	if res.Refusal != nil {
		return nil, &state.RefusedError{Refusal: res.Refusal}
	}
	return next, store.Rewrite(next, f.soleServer(next))
}

// awaitRecovered waits until this node is the leader. If the recovery created a new CA, it issues
// this node a certificate from that CA.
func (f *Formation) awaitRecovered(ctx context.Context, e *consensus.Engine, ca *pki.CA) error {
	ctx, cancel := context.WithTimeout(ctx, f.Timing.Ask)
	defer cancel()
	if err := f.AwaitLeadership(ctx, e); err != nil {
		return err
	}
	if ca == nil {
		return nil
	}
	_, err := f.Certs.SignOwn(ca)
	return err
}
