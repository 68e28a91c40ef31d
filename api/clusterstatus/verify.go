package clusterstatus

import (
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster"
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
	// Healths has the members' reports, as HealthsOf returns them.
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
