package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// verify runs all checks on the cluster. To compare the nodes' control states, the leader commits a
// Raft entry at which each node reports its state hash.
func (a *clusterAPI) verify(w http.ResponseWriter, r *http.Request) {
	if a.node.State().Cluster() == nil {
		a.fail(w, r, state.ErrNoCluster)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	var in clusterstatus.VerifyInputs
	if in.Checked, in.Stale = a.checkState(ctx, callerOf(r)); in.Stale == nil {
		a.awaitStateCheck(ctx, in.Checked)
		pollReports(ctx, a.node, func() bool { return len(clusterstatus.FailingLinks(a.node.Health())) == 0 }) // a node may just have started
	}
	in.Leader, _ = a.node.Leader()
	in.State, in.Healths, in.Servers, in.Now = a.node.State(), clusterstatus.HealthsOf(a.node), a.node.Servers(), time.Now()
	in.Skew = a.node.Time().Sub(in.Now)
	a.stamp(w, r, in.State)
	send(w, http.StatusOK, clusterstatus.Verify(in))
}

// checkEvery is how long verify requests reuse a comparison of the nodes' state hashes. Each
// comparison appends a Raft entry, so this limits the entries that a read-only user can cause.
const checkEvery = 3 * time.Second

// sharedStateCheck records the latest Raft entry at which the nodes' state hashes were compared.
// turn is a semaphore of size one, held by the request that commits the next such entry.
type sharedStateCheck struct {
	turn     chan struct{}
	at       time.Time
	revision uint64
}

// checkState returns the revision of a recent Raft entry at which all nodes report their state
// hash, committing a new entry if necessary.
func (a *clusterAPI) checkState(ctx context.Context, c caller) (uint64, error) {
	select {
	case a.stateCheck.turn <- struct{}{}:
		defer func() { <-a.stateCheck.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if a.stateCheck.revision != 0 && time.Since(a.stateCheck.at) < checkEvery {
		// Even when reusing a recent comparison of state hashes, confirm that there is a leader.
		_, err := a.node.Barrier(ctx)
		return a.stateCheck.revision, err
	}
	answer, err := a.node.Propose(ctx, &clusterpb.Command{
		Actor: c.actor, Source: c.source,
		Change: &clusterpb.Command_CheckState{CheckState: &clusterpb.CheckState{}},
	})
	switch {
	case err != nil:
		return 0, err
	case answer.GetRefusal() != nil:
		return 0, refusal(answer.GetRefusal())
	}
	a.stateCheck.at, a.stateCheck.revision = time.Now(), answer.GetRevision()
	return a.stateCheck.revision, nil
}

// awaitStateCheck waits a few seconds for the live nodes to report their state hashes.
func (a *clusterAPI) awaitStateCheck(ctx context.Context, revision uint64) {
	pollReports(ctx, a.node, func() bool {
		return !slices.ContainsFunc(a.node.Health(), func(h *clusterpb.Health) bool {
			return health.Works(h) && h.GetReport().GetCheckRevision() < revision
		})
	})
}
