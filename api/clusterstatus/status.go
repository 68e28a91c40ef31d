package clusterstatus

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Status summarizes the health of the cluster.
type Status struct {
	Cluster string `json:"cluster"`
	ID      string `json:"id"`
	Healthy bool   `json:"healthy"`
	// FailureTolerance is the number of additional nodes, chosen arbitrarily, that can fail while
	// changes and writes continue and query results stay complete.
	FailureTolerance int `json:"failure_tolerance"`
	// ToleranceLimit describes which query results one more node failure would make incomplete. It
	// is set only if that is the reason why FailureTolerance is 0.
	ToleranceLimit string `json:"tolerance_limit,omitempty"`
	// ToleranceAdvice is set whenever FailureTolerance is 0.
	ToleranceAdvice *ToleranceAdvice `json:"tolerance_advice,omitempty"`
	// Outlook describes what currently does not work or, if everything works, what the next node
	// failure would break.
	Outlook  string       `json:"outlook"`
	Leader   string       `json:"leader"`
	Revision uint64       `json:"revision"`
	Rings    []RingStatus `json:"rings"`
	Nodes    []NodeStatus `json:"nodes"`
	// Incident is set while failed nodes or the lack of a leader make the cluster unhealthy.
	Incident *Incident `json:"incident,omitempty"`
	// Problems are the reasons why the cluster is unhealthy, one per line. Failed nodes come first.
	Problems []string `json:"problems,omitempty"`
	// Warnings need attention but do not make the cluster unhealthy.
	Warnings []string `json:"warnings,omitempty"`
	// Alarms repeats the problems and warnings, with suggested commands.
	Alarms []Alarm `json:"alarms,omitempty"`
	// Throttled lists the tenants that nodes have throttled in the last ten minutes, the most recent first.
	Throttled []ThrottledTenant `json:"throttled_tenants,omitempty"`
	SenderGroups
	// Bucket is omitted until a member has listed the bucket.
	Bucket *BucketStatus `json:"bucket,omitempty"`

	Raft raftStatus `json:"raft"`
	// ClusterVersion is the cluster version in effect, which all members support. SpokenVersion is
	// the highest cluster version that all live members support.
	ClusterVersion uint32 `json:"cluster_version"`
	SpokenVersion  uint32 `json:"spoken_version"`
	Maintenance    bool   `json:"maintenance"`
	// Local is true if there is no leader and the status is based only on this node's local view.
	Local bool `json:"local"`

	// NodeURL is the URL at which the responding node serves the paths in Alarm.Manual.
	NodeURL string `json:"node_url,omitempty"`
}

// SilentNodes returns the nodes that the status lists as not responding.
func (o *Status) SilentNodes() (nodes []string) {
	for _, a := range o.Alarms {
		if a.Kind == alarmKinds[alarmNodeDown].label && a.Node != "" {
			nodes = append(nodes, a.Node)
		}
	}
	return nodes
}

// raftStatus counts the voters: in total, currently responding, and needed to elect a leader.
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
	// Move is the progress of the ring's slot move; omitted if there is none.
	Move *Move `json:"move,omitempty"`
}

// NodeStatus describes the health of one member.
type NodeStatus struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Zone    string `json:"zone"`
	State   string `json:"state"`
	Role    string `json:"role"`
	// LastContactMS is the time since the node's last contact with the leader, or -1 if there was
	// none.
	LastContactMS int64  `json:"last_contact_ms"`
	Applied       uint64 `json:"applied"`
	Lag           uint64 `json:"lag"`
	Slots         int    `json:"slots"` // slot replicas, summed over all rings
	Series        int64  `json:"series"`
	DiskFreeBytes int64  `json:"disk_free_bytes"`
	Version       string `json:"version"`
	// Leaving describes the progress of draining or removing the node.
	Leaving string `json:"leaving,omitempty"`
	// Impaired is the reason why the node counts as failed although it runs.
	Impaired string `json:"impaired,omitempty"`
	// Repair is the node's progress in fetching missing samples; omitted if none are missing.
	Repair *Repair `json:"repair,omitempty"`

	Ready          bool   `json:"ready"`
	NotReadyReason string `json:"not_ready_reason,omitempty"`
	Diverged       string `json:"diverged,omitempty"`
	ClockOffsetMS  int64  `json:"clock_offset_ms"`
	// CertificateDays is the number of days until the first of the node's certificates expires, or -1 if unknown.
	CertificateDays int `json:"certificate_days"`
	// RaftFreeBytes is the free disk space for the control state. Below RaftWantedBytes a
	// leader refuses changes.
	RaftFreeBytes   int64 `json:"raft_free_bytes"`
	RaftWantedBytes int64 `json:"raft_wanted_bytes"`
}

// drained is the state shown for a member that was drained and then stopped.
const drained = "drained"

// Node is the subset of cluster.Node that returns a node's local view. None of its methods sends a request.
type Node interface {
	State() *state.State
	Health() []*clusterpb.Health
	// Time returns the cluster time.
	Time() time.Time
	// LastHeard returns the time of a member's last contact with this node or with a leader, or the
	// zero time if there was none.
	LastHeard(name string) time.Time
	Leader() (string, bool)
	// WhyNoLeader explains from local knowledge why Leader returns false.
	WhyNoLeader() error
}

// HealthsOf returns the health of all members. A new leader has contact times only for members that
// have responded to it. For the other members, HealthsOf uses the last contact with any node, but
// never reports it as recent.
func HealthsOf(n Node) []*clusterpb.Health {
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

// StatusInputs holds the facts from which Judge derives the status. Judge does not modify them.
type StatusInputs struct {
	State *state.State
	// Healths has the members' reports, as HealthsOf returns them.
	Healths []*clusterpb.Health
	// Leader is the leader's name, or "" if none is known.
	Leader string
	// Stale is the reason why State may be outdated, or nil if it is current.
	Stale error
	// Now is the cluster time.
	Now time.Time

	// Plan places a ring's slots. If it is nil, the status omits slot moves.
	Plan state.Planner
	// StoppedTenants has the last write of each tenant whose senders have stopped.
	StoppedTenants map[string]time.Time
	// TokenAlarms lists the tenant tokens that are refused, or expire while they are in use.
	TokenAlarms []tokenuse.Alarm
	// UndoCommand returns the command that undoes a change of a tenant's series_retention. If it is nil, the
	// warning about the change omits that step.
	UndoCommand func(tenant string, change *clusterpb.SeriesRetentionChange) string
}

// Judge returns the status of the cluster.
func Judge(in StatusInputs) Status {
	st, healths, leader, stale := in.State, in.Healths, in.Leader, in.Stale
	sure, now := MarkLateAsFailed(healths), in.Now.UnixMilli()
	o := Status{
		Cluster: st.Cluster().GetName(), ID: st.Cluster().GetId(), Leader: leader, Revision: st.Revision(), Rings: []RingStatus{}, Nodes: []NodeStatus{},
		ClusterVersion: st.Version(), SpokenVersion: supportedVersion(healths), Maintenance: st.Settings().GetMaintenance(),
		Raft: votersOf(sure), FailureTolerance: health.FailureTolerance(st, sure, now), ToleranceLimit: health.ReadLimit(st, sure, now),
	}
	var alone *cluster.NoLeaderError
	switch {
	case stale != nil:
		o.Leader, o.Local = "", true
		o.problem(alarmNoLeader, nil, "%s", DismissedText(stale))
		if errors.As(stale, &alone) {
			o.problem(alarmNoLeader, missingVoters(alone), "this is the local view of %s; %s, queries work only with --partial; %s", alone.Node, alone.Writes, alone.Next())
		}
	case leader == "":
		o.Local = true
		o.problem(alarmNoLeader, nil, "no leader is known")
	}
	if st.IsHeld() { // the members have opened no tenant, so their reports say nothing about samples
		o.problem(alarmHeld, nil, "%s", health.Hold(st, healths))
		o.addNodes(st, healths)
		return o
	}
	o.addFindings(in, sure)
	if r := votersOf(healths); r.Voters > 0 && r.Heard < r.Needed && stale == nil {
		o.problem(alarmFewVoters, nil, "%d of %d voters are responding, %d are needed", r.Heard, r.Voters, r.Needed)
	}
	harm := o.impactOf(st, sure, now)
	o.Outlook = o.outlookOf(st, sure, harm)
	o.ToleranceAdvice = o.adviseOnTolerance(st, sure)
	if alone != nil && alone.LedPeer != "" && o.ToleranceAdvice != nil {
		o.ToleranceAdvice.Next = missingVoters(alone)
	}
	o.Healthy = len(o.Problems) == 0
	o.Incident = o.incidentOf(st, sure, stale, harm)
	if stale == nil || o.Incident != nil { // otherwise, the first problem is the cause
		o.putFailedNodesFirst()
	}
	o.addStoppedTenants(in.StoppedTenants)
	o.addTokens(st, in.TokenAlarms, in.Now)
	return o
}

// missingVoters returns the commands that an operator should run to restart the unresponsive
// voters, so that a leader can be elected.
func missingVoters(err *cluster.NoLeaderError) (next []Step) {
	if err.LedPeer != "" {
		return []Step{{When: "find the broken link", On: err.LedPeer, Command: "muster cluster status"}}
	}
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
	if plan != nil {
		rs.Move, rs.Moving = MoveOf(st, r, plan, healths)
	}
	o.Rings = append(o.Rings, rs)
	if rs.Short > 0 {
		o.problem(alarmShortSlots, ringSteps(rs.Name), "ring %s: %d of %d slots have fewer than %d replicas", rs.Name, rs.Short, rs.Slots, rs.ReplicationFactor)
	}
	service := health.AvailabilityOf(st, r, healths)
	if n := service.Unwritable; n > 0 {
		affected := ""
		if ids, all := health.UnwritableTenants(st, r, healths); len(ids) < all {
			affected = fmt.Sprintf("; this affects %d of %d tenants", len(ids), all)
			if len(ids) > 0 {
				affected += ": " + state.ShortList(ids)
			}
		}
		o.problem(alarmNoQuorum, ringSteps(rs.Name), "ring %s: writes to %d of %d slots get 503 because the slots are below their quorum%s", rs.Name, n, rs.Slots, affected)
	}
	if n := service.Unreadable; n > 0 {
		o.warn(alarmUnreadableSlots, ringSteps(rs.Name), "ring %s: query results for recent samples are incomplete for %d of %d slots", rs.Name, n, rs.Slots)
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
			n.Role = "voter" // the node has just lost leadership
		}
		if health.IsStoppedAfterDrain(st, m, healths) {
			n.State = drained
		} else if n.Impaired != "" {
			o.nodeProblem(impairmentKind(h.GetImpaired()), n.Name, mendNode(m, h.GetImpaired()), "%s runs but counts as failed: it %s", n.Name, n.Impaired)
		} else if line := silentText(n.Name, h); line != "" {
			o.nodeProblem(alarmNodeDown, n.Name, reviveNode(n.Name, o.Leader != ""), "%s", line)
		} else {
			o.warnOf(n, h)
		}
		if n.Diverged != "" {
			o.nodeProblem(alarmDiverged, n.Name, []Step{{Command: "muster cluster verify"}}, "%s: %s", n.Name, n.Diverged)
		}
		if text := bucketProblem(n.Name, h); text != "" && alive(h) {
			o.add(Alarm{kind: alarmBucketFails, Node: n.Name, Problem: bucketFailingFor(h) >= bucketGracePeriod, Next: readLog(n.Name), Text: text})
		}
		o.Nodes = append(o.Nodes, n)
	}
}

// DismissedText returns an error's message. If the error means that this node was removed from the
// cluster, it appends how to reuse the machine.
func DismissedText(err error) string {
	if e, ok := errors.AsType[*state.DismissedError](err); ok {
		return e.Error() + "; it is no longer a cluster member. Next: " + e.Remedy()
	}
	return err.Error()
}

func nodeOf(st *state.State, m *clusterpb.Member, h *clusterpb.Health) NodeStatus {
	r := h.GetReport()
	n := NodeStatus{
		Name: m.GetName(), Address: m.GetAddress(), Zone: m.GetZone(), State: MemberState(m.GetState()),
		Role: h.GetRole(), LastContactMS: h.GetLastContactMs(), Applied: r.GetApplied(), Series: r.GetSeries(),
		DiskFreeBytes: r.GetDiskFreeBytes(), Version: r.GetVersion(), Impaired: h.GetImpaired().GetReason(),
	}
	n.Ready, n.NotReadyReason, n.Diverged = r.GetReady(), r.GetNotReadyReason(), cmp.Or(h.GetDiverged(), h.GetDisputed())
	n.ClockOffsetMS, n.CertificateDays = h.GetClockOffsetMs(), -1
	g := r.GetGuards()
	n.RaftFreeBytes, n.RaftWantedBytes = g.GetRaftFreeBytes(), g.GetRaftWantedBytes()
	if ms := firstExpiry(r); ms != 0 {
		n.CertificateDays = max(int(time.Until(time.UnixMilli(ms)).Hours()/24), 0)
	}
	if st.Revision() > n.Applied {
		n.Lag = st.Revision() - n.Applied
	}
	return n
}

// alive reports whether a node has contacted the leader within the contact timeout.
func alive(h *clusterpb.Health) bool { return health.HeardWithin(h, health.ContactTimeout(h)) }

// votersOf counts all voters and the voters that are responding.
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

// supportedVersion returns the highest cluster version that all live members support.
func supportedVersion(healths []*clusterpb.Health) uint32 {
	var newest uint32
	for _, h := range healths {
		if v := max(h.GetReport().GetClusterVersionMax(), 1); alive(h) && (newest == 0 || v < newest) {
			newest = v
		}
	}
	return newest
}

// warnOf adds a warning for each problem in a responding node's health report, unless the status
// already shows that problem elsewhere.
func (o *Status) warnOf(n NodeStatus, h *clusterpb.Health) {
	for _, f := range findingsOf(h, time.Now()) {
		shown := (f.kind == alarmNotReady && (n.NotReadyReason == n.Diverged || n.Leaving != "")) || (f.kind == alarmWentBack && f.text == n.NotReadyReason)
		if !shown {
			o.nodeWarning(f.kind, n.Name, onNode(n.Name, f.command), "%s: %s", n.Name, f.text)
		}
	}
}
