package clusterstatus

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Thresholds beyond which a check of `muster cluster verify` fails.
const (
	maxEpochAge     = time.Hour
	maxSnapshotAge  = 26 * time.Hour // snapshots are written daily
	maxTombstoneAge = 31 * 24 * time.Hour
	// voteDelay is the maximum time after a join until new members have been promoted to voters.
	voteDelay = time.Minute
	// minFreeSampleBytes is the free disk space below which a node refuses samples.
	minFreeSampleBytes = durable.MinFree
)

// result builds the outcome of one cluster check from the faults that only `cluster verify` looks for. verify adds
// the status' alarms. fine describes a check that passes, and is empty if that check is not shown.
func result(name, fine string, found []string, next string) check {
	if len(found) == 0 {
		return check{Name: name, OK: true, Detail: fine, Next: next}
	}
	return check{Name: name, Detail: strings.Join(found, "; "), Next: next}
}

// each calls f with the health of every member and collects the non-empty results.
func (s clusterView) each(f func(name string, h *clusterpb.Health) string) (found []string) {
	for _, m := range s.st.Members() {
		if what := f(m.GetName(), s.health(m.GetName())); what != "" {
			found = append(found, what)
		}
	}
	return found
}

func (s clusterView) health(name string) *clusterpb.Health { return health.Of(s.healths, name) }

func (s clusterView) checkLeader() check {
	next := "retry: an election takes a few seconds"
	if alone, ok := errors.AsType[*cluster.NoLeaderError](s.stale); ok {
		next = alone.Next()
	} else if s.stale != nil {
		next = "muster cluster status"
	}
	return result("leader", s.leader, nil, next)
}

func (s clusterView) checkContact() check {
	next := "check these nodes: systemctl status muster"
	if s.stale == nil { // removing a member requires a leader
		next += "; if a node is permanently lost: muster cluster remove NODE --force"
	}
	fine := fmt.Sprintf("all %d nodes responded in the last %s", len(s.st.Members()), health.ContactTimeout(s.healths...))
	if stopped := s.each(func(name string, _ *clusterpb.Health) string {
		if s.drained(name) {
			return name
		}
		return ""
	}); len(stopped) > 0 {
		fine = fmt.Sprintf("all nodes responded in the last %s, except those that were drained and stopped: %s", health.ContactTimeout(s.healths...), strings.Join(stopped, ", "))
	}
	return result("contact", fine, nil, next)
}

// silentText describes how long a node has been out of contact with the leader. It returns "" if
// the last contact is recent.
func silentText(name string, h *clusterpb.Health) string {
	switch ms := h.GetLastContactMs(); {
	case ms < 0:
		return name + " has not contacted the leader"
	case ms > health.ContactTimeout(h).Milliseconds():
		return fmt.Sprintf("%s has not responded for %s", name, time.Duration(ms*1e6).Round(time.Second))
	default:
		return ""
	}
}

// drained reports whether a member was drained and is stopped.
func (s clusterView) drained(name string) bool {
	return health.IsStoppedAfterDrain(s.st, s.st.Member(name), s.healths)
}

func (s clusterView) checkReadiness() check {
	return result("readiness", "all responding nodes are ready", nil, "see /-/ready and the log of these nodes")
}

func (s clusterView) checkState() check {
	const next = "a node whose state differs from the majority of voters refetches it automatically; without a majority, compare `muster cluster events` and restore a snapshot"
	hash, at := uint64(0), ""
	found := s.each(func(name string, h *clusterpb.Health) string {
		r := h.GetReport()
		switch {
		case h.GetDiverged() != "" || h.GetDisputed() != "":
			return "" // the status has an alarm
		case !alive(h) || s.checked == 0 || r.GetGuards().GetWentBack() != "":
			return ""
		case r.GetCheckRevision() < s.checked:
			return fmt.Sprintf("%s has not reported its state at revision %d", name, s.checked)
		case r.GetCheckRevision() > s.checked:
			return "" // the node reported its state hash for a later revision, and the leader compares the hashes for that revision
		case at == "":
			hash, at = r.GetCheckHash(), name
		case hash != r.GetCheckHash():
			return fmt.Sprintf("%s and %s differ at revision %d", at, name, s.checked)
		}
		return ""
	})
	fine := fmt.Sprintf("equal on all responding nodes: %016x at revision %d", hash, s.checked)
	switch {
	case s.checked == 0:
		fine = "not compared because there is no leader; no known differences"
	case at == "":
		fine = fmt.Sprintf("equal on all responding nodes, according to the leader's checks after revision %d", s.checked)
	}
	return result("state", fine, found, next)
}

func (s clusterView) checkServers() check {
	var found []string
	if len(s.servers.Absent) > 0 {
		found = append(found, "members missing from the Raft configuration: "+strings.Join(s.servers.Absent, ", "))
	}
	if len(s.servers.Stray) > 0 {
		found = append(found, "Raft servers that are not members: "+strings.Join(s.servers.Stray, ", "))
	}
	return result("servers", fmt.Sprintf("the %d Raft servers match the members", len(s.st.Members())), found,
		"the leader corrects this within seconds; if not, see its log")
}

func (s clusterView) checkVoters() check {
	var found []string
	heard, stopped := 0, 0
	for _, h := range s.healths {
		switch {
		case h.GetRole() != "leader" && h.GetRole() != "voter":
		case health.Works(h):
			heard++
		case s.drained(h.GetReport().GetNode()):
			stopped++
		}
	}
	need := s.servers.Voters/2 + 1
	switch {
	case heard < need:
		found = append(found, fmt.Sprintf("%d of %d voters are responding, %d are needed", heard, s.servers.Voters, need))
	case s.servers.Voters < s.servers.Wanted && !s.justJoined():
		found = append(found, fmt.Sprintf("%d voters, want %d", s.servers.Voters, s.servers.Wanted))
	case heard+stopped < s.servers.Voters:
		found = append(found, fmt.Sprintf("%d of %d voters are responding", heard, s.servers.Voters))
	}
	fine := fmt.Sprintf("%d, all responding; %d more may fail", s.servers.Voters, heard-need)
	if stopped > 0 {
		fine = fmt.Sprintf("%d, %d responding, %d drained and stopped; %d more may fail", s.servers.Voters, heard, stopped, heard-need)
	}
	if s.servers.Voters < s.servers.Wanted {
		fine += fmt.Sprintf("; want %d, new members become voters within a minute of the last join", s.servers.Wanted)
	}
	return result("voters", fine, found,
		"start or repair the nodes that are not responding; a stable node becomes a voter automatically")
}

// justJoined reports whether a non-voter became active within voteDelay. Such a member is promoted
// to voter automatically.
func (s clusterView) justJoined() bool {
	return slices.ContainsFunc(s.st.Members(), func(m *clusterpb.Member) bool {
		h := s.health(m.GetName())
		return alive(h) && h.GetRole() == "non-voter" && s.now.Sub(time.UnixMilli(m.GetChangedMs())) < voteDelay
	})
}

func (s clusterView) checkRings() check {
	var found, fine []string
	for _, r := range s.st.Rings() {
		name := r.Spec.GetName()
		twice, narrow := s.spreadOf(r)
		if twice > 0 {
			found = append(found, fmt.Sprintf("ring %s: %d slots have two replicas on one node", name, twice))
		}
		text := fmt.Sprintf("ring %s: %d slots with %d replicas on distinct nodes", name, r.Table.Slots(), r.RF())
		if narrow > 0 {
			text += fmt.Sprintf(", %d of them in fewer zones than available", narrow)
		}
		fine = append(fine, text)
	}
	return result("rings", strings.Join(fine, "; "), found, "muster ring show; join nodes, or lower the replication factor: muster ring set NAME --replication-factor N")
}

// spreadOf counts the slots that have two replicas on one node, and the slots whose replicas span
// fewer zones than they could.
func (s clusterView) spreadOf(r *state.Ring) (twice, narrow int) {
	zones := map[string]bool{}
	for _, n := range s.st.Eligible(r) {
		zones[n.Zone] = true
	}
	for i := range r.Table.Slots() {
		replicas := r.Table.At(i).Replicas
		nodes, in := map[string]bool{}, map[string]bool{}
		for k := range replicas.Len() {
			m := s.st.Holder(replicas.At(k))
			nodes[s.st.Store(replicas.At(k)).GetNode()] = true
			in[m.GetZone()] = true
		}
		if len(nodes) < replicas.Len() {
			twice++
		}
		if len(in) < min(len(zones), replicas.Len()) {
			narrow++
		}
	}
	return twice, narrow
}

func (s clusterView) checkEpochs() check {
	var found []string
	open := 0
	for _, r := range s.st.AllRings() {
		var old []ring.Epoch
		for _, e := range r.Table.Open() {
			open++
			if s.now.Sub(time.UnixMilli(e.End)) >= maxEpochAge {
				old = append(old, e)
			}
		}
		if len(old) > 0 {
			found = append(found, fmt.Sprintf("ring %s: %d epochs ended more than %s ago but are still open, waiting for %s",
				r.Spec.GetName(), len(old), maxEpochAge, strings.Join(WaitingFor(s.st, old, s.healths), ", ")))
		}
	}
	return result("epochs", fmt.Sprintf("%d open", open), found,
		"start these nodes, or if one is permanently lost: muster cluster remove NODE --force. Until then their slots cannot move; writes continue")
}

func (s clusterView) checkClocks() check {
	var widest time.Duration
	for _, h := range s.healths {
		if alive(h) {
			widest = max(widest, (time.Duration(h.GetClockOffsetMs()) * time.Millisecond).Abs())
		}
	}
	return result("clocks", fmt.Sprintf("within %s of the leader's clock", widest.Round(time.Millisecond)), nil, "synchronize the clocks of these nodes: chronyc tracking, or timedatectl")
}

func (s clusterView) checkCertificates() check {
	next := "on these nodes: muster cert renew"
	if len(s.textsOf(alarmServedCertificate)) > 0 {
		next = "replace the certificate files on these nodes"
	}
	least := time.Duration(1<<63 - 1)
	for _, h := range s.healths {
		if ms := firstExpiry(h.GetReport()); ms != 0 {
			least = min(least, time.UnixMilli(ms).Sub(s.now))
		}
	}
	return result("certificates", fmt.Sprintf("the first certificate expires in %s", daysText(least)), nil, next)
}

func daysText(d time.Duration) string {
	if d < 48*time.Hour {
		return fmt.Sprintf("%d hours", int(d.Hours()))
	}
	return fmt.Sprintf("%d days", int(d.Hours()/24))
}

func (s clusterView) checkDisks() check {
	least := int64(1<<63 - 1)
	found := s.each(func(name string, h *clusterpb.Health) string {
		r := h.GetReport()
		g := r.GetGuards()
		if !alive(h) || g == nil {
			return ""
		}
		least = min(least, g.GetRaftFreeBytes(), r.GetDiskFreeBytes())
		if r.GetDiskFreeBytes() >= minFreeSampleBytes {
			return ""
		}
		return fmt.Sprintf("%s: %d MiB left for samples, %d MiB needed", name, r.GetDiskFreeBytes()>>20, minFreeSampleBytes>>20)
	})
	return result("disks", fmt.Sprintf("at least %d MiB left", least>>20), found, "free disk space on these nodes")
}

func (s clusterView) checkRaft() check {
	return result("raft", "responsive on all reachable nodes", nil, "check these nodes for a hanging disk")
}

func (s clusterView) checkVersions() check {
	software := map[string]bool{}
	found := s.each(func(name string, h *clusterpb.Health) string {
		if v := h.GetReport().GetVersion(); v != "" {
			software[v] = true
		}
		if why := h.GetReport().GetGuards().GetHalted(); why != "" {
			return name + ": " + why
		}
		return ""
	})
	fine := fmt.Sprintf("cluster version %d, software %s", s.st.Version(), strings.Join(slices.Sorted(maps.Keys(software)), ", "))
	return result("versions", fine, found, "start the newer release on these nodes")
}

func (s clusterView) checkSnapshots() check {
	var newest int64
	for _, h := range s.healths {
		newest = max(newest, h.GetReport().GetSnapshotMs())
	}
	const next = "see the log of the leader; meanwhile: muster snapshot save FILE"
	age := s.now.Sub(time.UnixMilli(newest))
	switch made := s.now.Sub(time.UnixMilli(s.st.Cluster().GetCreatedMs())); {
	case newest == 0 && made < maxSnapshotAge:
		return check{Name: "snapshots", OK: true, Detail: "none yet: the cluster is less than a day old"}
	case newest == 0:
		return check{Name: "snapshots", Detail: "no responding node has a snapshot", Next: next}
	case age > maxSnapshotAge:
		return check{Name: "snapshots", Detail: fmt.Sprintf("the newest is %s old", age.Round(time.Hour)), Next: next}
	default:
		return check{Name: "snapshots", OK: true, Detail: fmt.Sprintf("the newest is %s old", age.Round(time.Minute))}
	}
}

func (s clusterView) checkTombstones() check {
	n, old := 0, 0
	s.st.WalkTombstones(func(t *clusterpb.Tombstone) bool {
		n++
		// A deleted tenant's tombstone is kept at least as long as the deletion can be undone, so
		// its age counts from that deadline.
		if s.now.Sub(time.UnixMilli(max(t.GetTimeMs(), t.GetUntilMs()))) > maxTombstoneAge {
			old++
		}
		return true
	})
	var found []string
	if old > 0 {
		found = append(found, fmt.Sprintf("%d of %d are older than 30 days: some member has not applied the deletion", old, n))
	}
	return result("tombstones", fmt.Sprintf("%d", n), found, "start or remove the nodes that are not responding")
}
