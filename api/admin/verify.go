package admin

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Verification is the result of running all checks on the cluster.
type Verification struct {
	Cluster  string  `json:"cluster"`
	Healthy  bool    `json:"healthy"`
	Revision uint64  `json:"revision"`
	Checks   []check `json:"checks"`
	// Differences lists the differences between replicas, if samples were compared.
	Differences []Difference `json:"differences,omitempty"`
}

// check is the result of one verification check, with a next step if it failed.
type check struct {
	Name   string `json:"check"`
	OK     bool   `json:"ok"`
	Detail string `json:"detail"`
	Next   string `json:"next,omitempty"`
}

// VerifyInputs holds the facts that Verify checks. Verify does not modify them.
type VerifyInputs struct {
	State *state.State
	// Healths has the members' reports, as healthsOf returns them.
	Healths []*clusterpb.Health
	// Servers compares the Raft configuration with the member list.
	Servers cluster.Servers
	// Leader is the leader's name, or "" if none is known.
	Leader string
	// Stale is the reason why State may be outdated, or nil if it is current.
	Stale error
	// Checked is the revision at which all nodes were asked to report their state hash, or 0 if
	// that request failed.
	Checked uint64
	// Now is the time on this node's clock.
	Now time.Time
	// Skew is the cluster time minus Now.
	Skew time.Duration
}

// Verify runs the checks of `muster cluster verify`.
func Verify(in VerifyInputs) Verification {
	s := clusterView{
		st: in.State, healths: in.Healths, servers: in.Servers, leader: in.Leader, stale: in.Stale,
		checked: in.Checked, now: in.Now, skew: in.Skew,
	}
	return s.verify()
}

// clusterView is the receiver of the checks. It holds the fields of VerifyInputs, and the alarms that follow from them.
type clusterView struct {
	st      *state.State
	healths []*clusterpb.Health
	servers cluster.Servers
	leader  string
	stale   error
	checked uint64
	now     time.Time
	skew    time.Duration
	// alarms is set by verify.
	alarms []Alarm
}

// verify runs all checks on the cluster. To compare the nodes' control states, the leader commits a
// Raft entry at which each node reports its state hash.
func (a *clusterAPI) verify(w http.ResponseWriter, r *http.Request) {
	if a.node.State().Cluster() == nil {
		a.fail(w, r, state.ErrNoCluster)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	var in VerifyInputs
	if in.Checked, in.Stale = a.checkState(ctx, callerOf(r)); in.Stale == nil {
		a.awaitStateCheck(ctx, in.Checked)
		pollReports(ctx, a.node, func() bool { return len(failingLinks(a.node.Health())) == 0 }) // a node may just have started
	}
	in.Leader, _ = a.node.Leader()
	in.State, in.Healths, in.Servers, in.Now = a.node.State(), healthsOf(a.node), a.node.Servers(), time.Now()
	in.Skew = a.node.Time().Sub(in.Now)
	a.stamp(w, r, in.State)
	send(w, http.StatusOK, Verify(in))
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

func (s clusterView) verify() Verification {
	s.alarms = s.allAlarms()
	return s.runChecks()
}

// runChecks runs all checks, in the order in which an operator should address failures.
func (s clusterView) runChecks() Verification {
	o := Verification{Cluster: s.st.Cluster().GetName(), Healthy: true, Revision: s.st.Revision()}
	for _, look := range []func() check{
		s.checkLeader, s.checkContact, s.checkLinks, s.checkReadiness, s.checkState, s.checkServers, s.checkVoters, s.checkRings, s.checkEpochs,
		s.checkClocks, s.checkCertificates, s.checkDisks, s.checkBlocks, s.checkCopies, s.checkRepairs, s.checkBucket, s.checkHistory, s.checkGateways,
		s.checkAlertmanager, s.checkRaft, s.checkVersions, s.checkSnapshots, s.checkTombstones,
	} {
		c := look().withAlarms(s.alarms)
		if c.Detail == "" { // the check does not apply to this cluster
			continue
		}
		o.Checks = append(o.Checks, c)
		o.Healthy = o.Healthy && c.OK
	}
	return o
}

// allAlarms returns the status' alarms, and the findings that the status omits for failed and departing nodes.
func (s clusterView) allAlarms() []Alarm {
	all := Judge(StatusInputs{State: s.st, Healths: s.healths, Leader: s.leader, Stale: s.stale, Now: s.now.Add(s.skew)}).Alarms
	for _, h := range s.healths {
		node := h.GetReport().GetNode()
		for _, f := range findingsOf(h, s.now) {
			if !slices.ContainsFunc(all, func(a Alarm) bool { return a.kind == f.kind && a.Node == node }) {
				all = append(all, Alarm{kind: f.kind, Node: node, Text: node + ": " + f.text})
			}
		}
	}
	return all
}

// textsOf returns the texts of the alarms of one kind.
func (s clusterView) textsOf(kind alarmKind) (texts []string) {
	for _, a := range s.alarms {
		if a.kind == kind {
			texts = append(texts, a.Text)
		}
	}
	return texts
}

// withAlarms returns the final result of a check, which also fails on the alarms that alarmKinds assigns to it.
func (c check) withAlarms(alarms []Alarm) check {
	var found []string
	for _, a := range alarms {
		if alarmKinds[a.kind].check == c.Name {
			found = append(found, a.Text)
		}
	}
	if !c.OK && !slices.Contains(found, c.Detail) {
		found = append(found, c.Detail)
	}
	if len(found) == 0 {
		return check{Name: c.Name, OK: true, Detail: c.Detail}
	}
	return check{Name: c.Name, Detail: strings.Join(found, "; "), Next: c.Next}
}
