package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Status is the state of the cluster in one look.
type Status struct {
	Cluster string `json:"cluster"`
	ID      string `json:"id"`
	Healthy bool   `json:"healthy"`
	// FailureTolerance is how many more nodes may fail, whichever they are, while changes and
	// writes go on and answers are complete.
	FailureTolerance int `json:"failure_tolerance"`
	// ToleranceLimit says which answers would be incomplete if that is why no node may fail.
	ToleranceLimit string `json:"tolerance_limit,omitempty"`
	// Outlook is what does not work now or, if everything does, what the next failure of a node
	// would stop.
	Outlook  string       `json:"outlook"`
	Leader   string       `json:"leader"`
	Revision uint64       `json:"revision"`
	Rings    []RingStatus `json:"rings"`
	Nodes    []NodeStatus `json:"nodes"`
	// Problems are the reasons why the cluster is unhealthy, one per line.
	Problems []string `json:"problems,omitempty"`
	// Warnings need attention but do not make the cluster unhealthy.
	Warnings []string `json:"warnings,omitempty"`
	// Alarms are the problems and warnings again, with commands that help.
	Alarms []Alarm `json:"alarms,omitempty"`
	SenderGroups

	Raft raftStatus `json:"raft"`
	// ClusterVersion is what all members support. SpokenVersion is the newest that all live
	// members could support.
	ClusterVersion uint32 `json:"cluster_version"`
	SpokenVersion  uint32 `json:"spoken_version"`
	Maintenance    bool   `json:"maintenance"`
	// Local reports that there is no leader, and that the answer is what this node knows by
	// itself.
	Local bool `json:"local"`
}

// raftStatus counts the voters: all, those that answer, and those needed to elect a leader.
type raftStatus struct {
	Voters int `json:"voters"`
	Heard  int `json:"heard"`
	Needed int `json:"needed"`
}

// RingStatus counts the slots of a ring that need attention.
type RingStatus struct {
	Name              string `json:"name"`
	Revision          uint64 `json:"revision"`
	ReplicationFactor int    `json:"replication_factor"`
	Slots             int    `json:"slots"`
	Short             int    `json:"short"`
	Moving            int    `json:"moving"`
	// Move is the progress of moving its slots; absent if none moves.
	Move *Move `json:"move,omitempty"`
}

// NodeStatus is how a member is doing.
type NodeStatus struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Zone    string `json:"zone"`
	State   string `json:"state"`
	Role    string `json:"role"`
	// LastContactMS is -1 for a node that the leader has not heard.
	LastContactMS int64  `json:"last_contact_ms"`
	Applied       uint64 `json:"applied"`
	Lag           uint64 `json:"lag"`
	Slots         int    `json:"slots"` // slot replicas over all rings
	Series        int64  `json:"series"`
	DiskFreeBytes int64  `json:"disk_free_bytes"`
	Version       string `json:"version"`
	// Leaving is the progress of a drain or removal.
	Leaving string `json:"leaving,omitempty"`
	// Repair is how far it is with fetching samples that it lacks; absent if it lacks none.
	Repair *Repair `json:"repair,omitempty"`

	Ready          bool   `json:"ready"`
	NotReadyReason string `json:"not_ready_reason,omitempty"`
	Diverged       string `json:"diverged,omitempty"`
	ClockOffsetMS  int64  `json:"clock_offset_ms"`
	// CertificateDays is how many days its certificate is valid; -1 if that is not known.
	CertificateDays int `json:"certificate_days"`
	// RaftFreeBytes is the free disk space for the control state. Below RaftWantedBytes a
	// leader refuses changes.
	RaftFreeBytes   int64 `json:"raft_free_bytes"`
	RaftWantedBytes int64 `json:"raft_wanted_bytes"`
}

// drained is shown as the state of a member that was drained and is stopped.
const drained = "drained"

// status also answers without a leader: that is when people need it.
func (a *clusterAPI) status(w http.ResponseWriter, r *http.Request) {
	local, err := isLocal(r)
	if err != nil {
		a.fail(w, r, err)
		return
	}
	var stale error
	if !local {
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ReadTimeout)
		_, stale = a.node.Barrier(ctx)
		cancel()
	}
	st := a.node.State()
	if st.Cluster() == nil {
		a.fail(w, r, state.ErrNoCluster)
		return
	}
	leader, _ := a.node.Leader()
	a.stamp(w, r, st)
	send(w, http.StatusOK, statusOf(st, healthsOf(a.node), leader, stale, a.plans.forRequest(r), a.node.Time()))
}

// healthsOf is how all members are. A new leader has heard only those that answer it. For the others it
// says when they last answered anybody, and that is never recent.
func healthsOf(n Node) []*clusterpb.Health {
	all := n.Health()
	for i, h := range all {
		if h.GetLastContactMs() >= 0 {
			continue
		}
		if at := n.LastHeard(h.GetReport().GetNode()); !at.IsZero() {
			all[i] = proto.CloneOf(h)
			all[i].LastContactMs = max(time.Since(at), health.ContactTimeout(h)+time.Millisecond).Milliseconds()
		}
	}
	return all
}

// statusOf judges the cluster by what the leader has heard of its members. stale is why
// the state may not be the newest; nil means that it is.
func statusOf(st *state.State, healths []*clusterpb.Health, leader string, stale error, plan state.Planner, at time.Time) Status {
	sure, now := withoutLate(healths), at.UnixMilli()
	o := Status{
		Cluster: st.Cluster().GetName(), ID: st.Cluster().GetId(), Leader: leader, Revision: st.Revision(), Rings: []RingStatus{}, Nodes: []NodeStatus{},
		ClusterVersion: st.Version(), SpokenVersion: spokenBy(healths), Maintenance: st.Settings().GetMaintenance(),
		Raft: votersOf(sure), FailureTolerance: health.FailureTolerance(st, sure, now), ToleranceLimit: health.ReadLimit(st, sure, now),
	}
	var alone *cluster.NoLeaderError
	switch {
	case stale != nil:
		o.Leader, o.Local = "", true
		o.problem(nil, "%s", DismissedText(stale))
		if errors.As(stale, &alone) {
			o.problem(missingVoters(alone), "this is what %s knows by itself; %s, queries answer with --partial alone; %s", alone.Node, alone.Writes, alone.Next())
		}
	case leader == "":
		o.Local = true
		o.problem([]Step{{When: "if the voters do not come back", Command: "muster cluster recover --plan"}}, "no leader is known")
	}
	for _, r := range st.Rings() {
		o.addRing(st, r, healths, plan)
	}
	o.addNodes(st, healths)
	o.addCopies(st, health.CoverageOf(st, healths, now))
	o.addRepairs(health.StoreRepairs(st, healths))
	o.addStorage(st, healths)
	o.addZones(st, sure)
	o.addRefusals(healths)
	o.addLosses(healths)
	o.addSenderGroups(st)
	for _, name := range nodesWithoutBucket(healths) {
		o.warn(onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s has no bucket, others have: its blocks stay on its disk", name)
	}
	for _, name := range nodesWithOtherBucket(healths) {
		o.warn(onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s uploads to another bucket than the other nodes: check its configuration, and that the bucket is mounted", name)
	}
	if r := votersOf(healths); r.Voters > 0 && r.Heard < r.Needed && stale == nil {
		o.problem(nil, "%d of %d voters are heard, %d are needed", r.Heard, r.Voters, r.Needed)
	}
	o.Outlook = o.outlookOf(st, sure, now)
	o.Healthy = len(o.Problems) == 0
	return o
}

// missingVoters are the steps that give the cluster a leader again.
func missingVoters(err *cluster.NoLeaderError) (next []Step) {
	for _, v := range err.Voters {
		if v.Missing {
			next = append(next, reviveNode(v.Name, false)...)
		}
	}
	return next
}

func (o *Status) addRing(st *state.State, r *state.Ring, healths []*clusterpb.Health, plan state.Planner) {
	rs := RingStatus{
		Name: r.Spec.GetName(), Revision: r.Spec.GetVersion(), ReplicationFactor: r.RF(),
		Slots: r.Table.Slots(), Short: r.Short(),
	}
	rs.Move, rs.Moving = moveOf(st, r, plan, healths)
	o.Rings = append(o.Rings, rs)
	if rs.Short > 0 {
		o.problem(ringSteps(rs.Name), "ring %s: %d of %d slots have fewer than %d replicas", rs.Name, rs.Short, rs.Slots, rs.ReplicationFactor)
	}
	service := health.AvailabilityOf(st, r, healths)
	if n := service.Unwritable; n > 0 {
		o.problem(ringSteps(rs.Name), "ring %s: writes to %d of %d slots get 503, they are below their quorum", rs.Name, n, rs.Slots)
	}
	if n := service.Unreadable; n > 0 {
		o.warn(ringSteps(rs.Name), "ring %s: answers about recent samples are incomplete for %d of %d slots", rs.Name, n, rs.Slots)
	}
}

func (o *Status) addNodes(st *state.State, healths []*clusterpb.Health) {
	held := map[ring.Store]int{}
	for _, r := range st.Rings() {
		for store, n := range r.Table.Held() {
			held[store] += n
		}
	}
	for _, m := range st.Members() {
		h := health.Of(healths, m.GetName())
		n := nodeOf(st, m, h)
		n.Slots = held[ring.Store(m.GetStore())]
		n.Leaving = departureText(st, m, healths)
		if o.Local && n.Role == "leader" {
			n.Role = "voter" // it led a moment ago
		}
		if health.IsStoppedAfterDrain(st, m, healths) {
			n.State = drained
		} else if line := silentText(n.Name, h); line != "" {
			o.problem(reviveNode(n.Name, o.Leader != ""), "%s", line)
		} else {
			o.warnOf(n, h)
		}
		if n.Diverged != "" {
			o.problem([]Step{{Command: "muster cluster verify"}}, "%s: %s", n.Name, n.Diverged)
		}
		if text := bucketProblem(n.Name, h); text != "" && alive(h) {
			report := o.warn
			if bucketFailingFor(h) >= bucketGracePeriod {
				report = o.problem
			}
			report(readLog(n.Name), "%s", text)
		}
		o.Nodes = append(o.Nodes, n)
	}
}

// DismissedText is the text of an error and, on a node that was removed from the cluster, how its
// machine can be used again.
func DismissedText(err error) string {
	var e *state.DismissedError
	if errors.As(err, &e) {
		return e.Error() + "; it takes no part any more. Next: " + e.Remedy()
	}
	return err.Error()
}

func nodeOf(st *state.State, m *clusterpb.Member, h *clusterpb.Health) NodeStatus {
	r := h.GetReport()
	n := NodeStatus{
		Name: m.GetName(), Address: m.GetAddress(), Zone: m.GetZone(), State: memberState(m.GetState()),
		Role: h.GetRole(), LastContactMS: h.GetLastContactMs(), Applied: r.GetApplied(), Series: r.GetSeries(),
		DiskFreeBytes: r.GetDiskFreeBytes(), Version: r.GetVersion(),
	}
	n.Ready, n.NotReadyReason, n.Diverged = r.GetReady(), r.GetNotReadyReason(), cmp.Or(h.GetDiverged(), h.GetDisputed())
	n.ClockOffsetMS, n.CertificateDays = h.GetClockOffsetMs(), -1
	g := r.GetGuards()
	n.RaftFreeBytes, n.RaftWantedBytes = g.GetRaftFreeBytes(), g.GetRaftWantedBytes()
	if ms := g.GetCertificateExpiresMs(); ms != 0 {
		n.CertificateDays = max(int(time.Until(time.UnixMilli(ms)).Hours()/24), 0)
	}
	if st.Revision() > n.Applied {
		n.Lag = st.Revision() - n.Applied
	}
	return n
}

// alive reports whether the leader has heard a node lately.
func alive(h *clusterpb.Health) bool { return health.HeardWithin(h, health.ContactTimeout(h)) }

// votersOf counts the voters and those that answer.
func votersOf(healths []*clusterpb.Health) (r raftStatus) {
	for _, h := range healths {
		if h.GetRole() != "leader" && h.GetRole() != "voter" {
			continue
		}
		r.Voters++
		if alive(h) {
			r.Heard++
		}
	}
	r.Needed = r.Voters/2 + 1
	return r
}

// spokenBy is the newest cluster version that all live members support.
func spokenBy(healths []*clusterpb.Health) uint32 {
	var newest uint32
	for _, h := range healths {
		if v := max(h.GetReport().GetClusterVersionMax(), 1); alive(h) && (newest == 0 || v < newest) {
			newest = v
		}
	}
	return newest
}

// warnOf adds what needs attention on a node that answers.
func (o *Status) warnOf(n NodeStatus, h *clusterpb.Health) {
	for _, f := range findingsOf(h, time.Now()) {
		said := f.check == "readiness" && (n.NotReadyReason == n.Diverged || n.Leaving != "") || f.check == "state" && f.text == n.NotReadyReason
		if !said {
			o.warn(onNode(n.Name, f.command), "%s: %s", n.Name, f.text)
		}
	}
}
