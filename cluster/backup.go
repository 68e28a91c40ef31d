package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// WriteSnapshot writes an archive of the cluster's latest control state. If the local parameter is
// true, it writes this node's current state instead, which needs no leader, and marks the archive's
// header accordingly.
func (n *Node) WriteSnapshot(ctx context.Context, w io.Writer, local bool) (state.ArchiveHeader, error) {
	e, err := n.raft.Running()
	if err != nil {
		return state.ArchiveHeader{}, err
	}
	if !local {
		ctx, cancel := n.cfg.Timing.Bound(ctx)
		defer cancel()
		if _, err := n.Barrier(ctx); err != nil {
			return state.ArchiveHeader{}, err
		}
	}
	return n.State().WriteArchive(w, state.ArchiveHeader{
		Index: e.Raft.AppliedIndex(), Term: e.Raft.CurrentTerm(), Time: time.Now(),
		Version: n.cfg.Version, Node: n.cfg.Name, Local: local,
	})
}

// createdAt implements backup.Schedule.Created.
func (n *Node) createdAt() (time.Time, bool) {
	leader, _ := n.Leader()
	c := n.State().Cluster()
	return time.UnixMilli(c.GetCreatedMs()), c != nil && leader != ""
}

// RestoreRequest holds the parameters of `snapshot restore`.
type RestoreRequest struct {
	Archive *state.Archive
	// Prune deletes the tenants and rings that are not in the archive, including the tenants'
	// samples.
	Prune bool
	// KeepTokens leaves the access settings, and the tokens of operators and of existing tenants, as they are.
	KeepTokens bool
	// Confirm must be this cluster's name in order to restore an archive from another cluster.
	Confirm string
	DryRun  bool
	// Actor and Source are recorded in the cluster's event list.
	Actor, Source string
}

// RestoreResult describes the changes that a restore made, or would make in a dry run.
type RestoreResult struct {
	Difference *state.Difference
	// Answer is the leader's response. It is nil if nothing had to be changed.
	Answer *clusterpb.ProposeResponse
}

// restoreAttempts is the maximum number of attempts to restore an archive. A retry is needed when a
// concurrent change of the control state invalidates the computed difference.
const restoreAttempts = 3

// Restore restores an archive's tenants, ring definitions, settings and user tokens in one change.
// Like Propose, its errors may wrap ErrNoLeader or ErrUnknownOutcome. A *state.RefusedError means
// that nothing was changed.
func (n *Node) Restore(ctx context.Context, r RestoreRequest) (*RestoreResult, error) {
	ctx, cancel := n.cfg.Timing.Bound(ctx)
	defer cancel()
	for try := 1; ; try++ {
		_, err := n.Barrier(ctx)
		if err != nil {
			return nil, err
		}
		st := n.State()
		if refusal := mayRestore(st, r); refusal != nil {
			return nil, &state.RefusedError{Refusal: refusal}
		}
		now := n.Time().UnixMilli()
		diff := state.Compare(st, r.Archive.State, state.RestoreOptions{Prune: r.Prune, KeepTokens: r.KeepTokens, NowMs: now})
		result := &RestoreResult{Difference: diff}
		if diff.Empty() {
			return result, nil
		}
		cmd := &clusterpb.Command{
			Actor: r.Actor, Source: r.Source, TimeMs: now,
			Change: &clusterpb.Command_RestoreState{RestoreState: diff.Command(r.Archive.Header)},
		}
		if _, err := state.EncodeCommand(cmd); errors.Is(err, state.ErrCommandTooLarge) {
			return nil, fmt.Errorf("restore: %w", err)
		}
		var answer *clusterpb.ProposeResponse
		if r.DryRun {
			answer, err = n.Rehearse(ctx, cmd)
		} else {
			answer, err = n.Propose(ctx, cmd)
		}
		if err != nil {
			return nil, fmt.Errorf("restore: %w", err)
		}
		refusal := answer.GetRefusal()
		if refusal.GetKind() == clusterpb.Refusal_CONFLICT_VERSION && try < restoreAttempts {
			continue
		}
		if refusal != nil {
			return nil, &state.RefusedError{Refusal: refusal}
		}
		result.Answer = answer
		return result, nil
	}
}

// mayRestore refuses another cluster's archive, unless the request confirms this cluster's name.
func mayRestore(st *state.State, r RestoreRequest) *clusterpb.Refusal {
	c, h := st.Cluster(), r.Archive.Header
	switch {
	case c == nil:
		return state.NotFound("%s", state.ErrNoCluster.Error())
	case r.Confirm != "" && r.Confirm != c.GetName():
		return state.Invalid("confirm", "this is the cluster %s, not %s", state.Quote(c.GetName()), state.Quote(r.Confirm))
	case h.ID != c.GetId() && r.Confirm == "":
		return state.Unsafe("confirm", "the snapshot belongs to cluster %s (%s), this is %s (%s): to restore it into this cluster, pass --confirm %s",
			h.Cluster, h.ID, c.GetName(), c.GetId(), c.GetName())
	}
	return nil
}
