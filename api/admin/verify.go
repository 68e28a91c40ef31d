package admin

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Verification is the answer to a verification of the whole cluster.
type Verification struct {
	Cluster  string  `json:"cluster"`
	Healthy  bool    `json:"healthy"`
	Revision uint64  `json:"revision"`
	Checks   []check `json:"checks"`
	// Differences between replicas, if samples were compared.
	Differences []Difference `json:"differences,omitempty"`
}

// check is one check: what was found and, if it failed, what to do next.
type check struct {
	Name   string `json:"check"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
	Next   string `json:"next,omitempty"`
}

// clusterView is everything that a verification looks at.
type clusterView struct {
	st      *state.State
	healths []*clusterpb.Health
	servers cluster.Servers
	leader  string
	// stale is why the state may not be the newest; nil means that it is.
	stale error
	// checked is the revision at which all nodes were asked for the hash of their state; 0 if
	// they could not be asked.
	checked uint64
	now     time.Time
}

// verify checks the whole cluster. The leader commits an entry at which each node reports the
// hash of its state.
func (a *clusterAPI) verify(w http.ResponseWriter, r *http.Request) {
	if a.node.State().Cluster() == nil {
		a.fail(w, r, state.ErrNoCluster)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	s := clusterView{}
	if s.checked, s.stale = a.checkState(ctx, callerOf(r)); s.stale == nil {
		a.awaitStateCheck(ctx, s.checked)
	}
	s.leader, _ = a.node.Leader()
	s.st, s.healths, s.servers, s.now = a.node.State(), healthsOf(a.node), a.node.Servers(), time.Now()
	a.stamp(w, r, s.st)
	send(w, http.StatusOK, s.verify())
}

// checkEvery is how long verifications share such an entry. Each one is an entry in Raft's
// log, and every viewer may ask for verifications.
const checkEvery = 3 * time.Second

// sharedStateCheck is the last entry at which the nodes' states were compared. turn has room
// for one: the request that commits the next entry.
type sharedStateCheck struct {
	turn     chan struct{}
	at       time.Time
	revision uint64
}

// checkState returns the revision of a recent state check, or commits a new one.
func (a *clusterAPI) checkState(ctx context.Context, c caller) (uint64, error) {
	select {
	case a.stateCheck.turn <- struct{}{}:
		defer func() { <-a.stateCheck.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if a.stateCheck.revision != 0 && time.Since(a.stateCheck.at) < checkEvery {
		// Whether there is a leader is checked each time.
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

// awaitStateCheck gives the live nodes a few seconds to report the hash of their state.
func (a *clusterAPI) awaitStateCheck(ctx context.Context, revision uint64) {
	pollReports(ctx, a.node, func() bool {
		return !slices.ContainsFunc(a.node.Health(), func(h *clusterpb.Health) bool {
			return alive(h) && h.GetReport().GetCheckRevision() < revision
		})
	})
}

// verify makes all checks, in the order in which a person would act.
func (s clusterView) verify() Verification {
	o := Verification{Cluster: s.st.Cluster().GetName(), Healthy: true, Revision: s.st.Revision()}
	for _, look := range []func() check{
		s.checkLeader, s.checkContact, s.checkReadiness, s.checkState, s.checkServers, s.checkVoters, s.checkRings, s.checkEpochs,
		s.checkClocks, s.checkCertificates, s.checkDisks, s.checkBlocks, s.checkCopies, s.checkRepairs, s.checkBucket, s.checkRaft, s.checkVersions, s.checkSnapshots, s.checkTombstones,
	} {
		c := look()
		o.Checks = append(o.Checks, c)
		o.Healthy = o.Healthy && c.OK
	}
	return o
}
