package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Survivor describes one member in a recovery plan.
type Survivor struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
	// Here is true for the node that built the plan.
	Here bool `json:"here"`
	// Answers is true if the node is reachable. Otherwise the Why field holds the reason.
	Answers bool   `json:"answers"`
	Why     string `json:"why,omitempty"`
	// LastTerm and LastIndex identify the node's last Raft log entry. Revision is the revision of
	// its control state, and Incarnation is the cluster's incarnation number in that state, which
	// each recovery increments.
	LastTerm    uint64 `json:"last_term,omitempty"`
	LastIndex   uint64 `json:"last_index,omitempty"`
	Revision    uint64 `json:"revision,omitempty"`
	Incarnation uint64 `json:"incarnation,omitempty"`
	// WentBack describes a rollback of the node's data directory. If it is set, the node's vote
	// does not count.
	WentBack string `json:"went_back,omitempty"`
	// Leader is the current leader according to this member.
	Leader string `json:"leader,omitempty"`
}

// RecoveryPlan describes the surviving members of a cluster and the effect of a recovery on this
// node.
type RecoveryPlan struct {
	Cluster     string     `json:"cluster"`
	Incarnation uint64     `json:"incarnation"`
	Node        string     `json:"node"`
	Members     []Survivor `json:"members"`
	// Newest is the reachable node with the newest control state.
	Newest string `json:"newest"`
	// Loss describes what a recovery would lose.
	Loss string `json:"loss"`
	// NewCA is true if a recovery would create a new CA, because this node does not have the
	// current CA's key.
	NewCA bool `json:"new_ca,omitempty"`
	// Refusal is the reason why this node must not recover the cluster. It is empty if recovery is
	// allowed.
	Refusal string `json:"refusal,omitempty"`
}

// RecoveryPlan queries the log position of every member and builds a plan. It changes nothing and
// needs no leader.
func (f *Formation) RecoveryPlan(ctx context.Context) (*RecoveryPlan, error) {
	e, err := f.running()
	if err != nil {
		return nil, err
	}
	st := f.Raft.State()
	p := &RecoveryPlan{Cluster: st.Cluster().GetName(), Incarnation: st.Cluster().GetIncarnation(), Node: f.Name}
	voters := e.Voters()
	p.Members = make([]Survivor, len(st.Members()))
	var wg sync.WaitGroup
	for i, m := range st.Members() {
		wg.Go(func() {
			p.Members[i] = f.survivor(ctx, e, m)
			p.Members[i].Voter = voters[m.GetName()]
		})
	}
	wg.Wait()
	p.Judge()
	_, err = f.Certs.NewestCA()
	p.NewCA = errors.Is(err, pki.ErrNotFound)
	if why := f.Raft.FSM.Doubted(); why != "" && p.Refusal == "" {
		// While the node is fetching its control state from the leader again, the log on disk is
		// behind the state that it has served, so a recovery would lose changes.
		p.Refusal = fmt.Sprintf("the control state of %s was being refetched (%s) and is incomplete: recover on another node, or stop this node and restore its previous state from %s or %s",
			f.Name, why, raftdir.QuarantineDir(f.Raft.Dir()), filepath.Join(f.DataDir, "raft.bak-<time>"))
	}
	return p, nil
}

// running returns this node's Raft engine, or an error if the node has no cluster state.
func (f *Formation) running() (*consensus.Engine, error) {
	e, err := f.Raft.Running()
	if err == nil && f.Raft.State().Cluster() == nil {
		err = state.ErrNoCluster
	}
	return e, err
}

// survivor queries a member's log position.
func (f *Formation) survivor(ctx context.Context, e *consensus.Engine, m *clusterpb.Member) Survivor {
	s := Survivor{Node: m.GetName(), Here: m.GetName() == f.Name}
	s.Address, _ = f.Members.AddressOf(s.Node)
	if s.Here {
		s.fillFrom(f.DescribeLog(e))
		return s
	}
	ctx, cancel := context.WithTimeout(ctx, timing.ContactTimeout)
	defer cancel()
	conn, err := f.Door.Dial(ctx, s.Node)
	if err == nil {
		err = roster.Connected(ctx, conn)
	}
	var answer *clusterpb.LogResponse
	if err == nil {
		answer, err = clusterpb.NewControlClient(conn).Log(ctx, &clusterpb.LogRequest{})
	}
	if err != nil {
		s.Why = "unreachable: " + err.Error()
		if at := f.Members.Sightings.Last(s.Node); !at.IsZero() {
			s.Why += ", last seen " + at.UTC().Format(time.RFC3339)
		}
		return s
	}
	s.fillFrom(answer)
	return s
}

func (s *Survivor) fillFrom(r *clusterpb.LogResponse) {
	s.Answers = true
	s.LastTerm, s.LastIndex, s.Revision = r.GetLastTerm(), r.GetLastIndex(), r.GetRevision()
	s.Incarnation, s.Leader, s.WentBack = r.GetClusterIncarnation(), r.GetLeader(), r.GetWentBack()
}

// DescribeLog returns this node's log position and Raft role.
func (f *Formation) DescribeLog(e *consensus.Engine) *clusterpb.LogResponse {
	r := &clusterpb.LogResponse{
		Node: f.Name, LastIndex: e.Raft.LastIndex(), Revision: f.Raft.FSM.Applied(),
		ClusterIncarnation: f.Raft.State().Cluster().GetIncarnation(), Role: strings.ToLower(e.Raft.State().String()),
		WentBack: f.Generation.Outdated(),
	}
	r.LastTerm, _ = strconv.ParseUint(e.Raft.Stats()["last_log_term"], 10, 64)
	// Use Raft's view of the leader, not the view relayed by peers, because Raft forgets a silent
	// leader sooner.
	if r.GetWentBack() == "" {
		r.Leader = e.Leader()
	}
	return r
}

// Judge decides which node has the newest control state, what would be lost, and whether this
// node may recover the cluster.
func (p *RecoveryPlan) Judge() {
	var here, newest Survivor
	var lost, answer []string
	voters, leader := 0, ""
	for _, s := range p.Members {
		if s.Here {
			here = s
		}
		if s.Voter {
			voters++
		}
		switch {
		case !s.Answers:
			lost = append(lost, s.Node)
			continue
		case s.Voter && s.WentBack == "":
			answer = append(answer, s.Node)
		}
		leader = cmp.Or(leader, s.Leader)
		if newest.Node == "" || hasNewerLog(s, newest) || s.Here && !hasNewerLog(newest, s) {
			newest = s
		}
	}
	p.Newest = newest.Node
	p.Loss = "nothing: every member is reachable"
	if len(lost) > 0 {
		p.Loss = fmt.Sprintf("control state changes that were acknowledged after index %d and are known only to %s; no samples", newest.LastIndex, strings.Join(lost, ", "))
	}
	switch {
	case here.Node == "":
		p.Refusal = p.Node + " is not a member"
	case newest.Incarnation > here.Incarnation:
		p.Refusal = fmt.Sprintf("%s already has incarnation %d of the cluster, this node has %d: run `muster cluster join --reset-control-state` on this node", newest.Node, newest.Incarnation, here.Incarnation)
	case leader != "":
		p.Refusal = fmt.Sprintf("the cluster has a leader, %s: there is nothing to recover", leader)
	case len(answer) > voters/2:
		p.Refusal = fmt.Sprintf("%d of %d voters are reachable (%s), and %d can elect a leader within seconds: wait, or find out why they do not with `muster cluster status`",
			len(answer), voters, strings.Join(answer, ", "), voters/2+1)
	case newest.Node != here.Node:
		p.Refusal = fmt.Sprintf("%s has a newer control state (term/index %d/%d, this node has %d/%d): recover there", newest.Node, newest.LastTerm, newest.LastIndex, here.LastTerm, here.LastIndex)
	}
}

// hasNewerLog reports whether the first node has a newer Raft log than the second, compared as in
// an election. A log in a rolled-back data directory is never newer, whatever was appended to it
// since.
func hasNewerLog(a, b Survivor) bool {
	if aBack, bBack := a.WentBack != "", b.WentBack != ""; a.Incarnation == b.Incarnation && aBack != bBack {
		return bBack
	}
	return slices.Compare([]uint64{a.Incarnation, a.LastTerm, a.LastIndex}, []uint64{b.Incarnation, b.LastTerm, b.LastIndex}) > 0
}
