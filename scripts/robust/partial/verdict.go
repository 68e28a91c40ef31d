package partial

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	never time.Duration = -1
	// maxContactMS is the age of a heartbeat above which a member is not in contact with the leader.
	maxContactMS = 5000
)

// errNeverAllowed marks a wrong query result, or a refusal that makes a sender discard samples.
var errNeverAllowed = errors.New("wrong response")

func seconds(d time.Duration) string {
	if d == never {
		return "never"
	}
	return fmt.Sprintf("%.1fs", d.Seconds())
}

// bound notes the time of an event, and fails the trial if the event was late. A limit of 0 makes the event optional.
func (t *trial) bound(event string, at, limit time.Duration) {
	if at != never {
		t.note("%s %s", event, seconds(at))
	}
	if limit > 0 && (at == never || at > limit) {
		t.fail("%s: %s, but the bound is %v", event, seconds(at), limit)
	}
}

// firstStatus returns the time of the first matching status during the fault, or never.
func (t *trial) firstStatus(matches func(fleet.Status) bool) time.Duration {
	for _, s := range t.statuses {
		if s.at < t.ended && matches(s.Status) {
			return s.at
		}
	}
	return never
}

func (t *trial) judgeLeader() {
	at := t.firstStatus(func(st fleet.Status) bool { return st.Leader != "" && st.Leader != t.leader.Name })
	t.bound("new leader", at, t.electionBound)
	if at != never {
		t.deposed[t.leader] = t.began.Add(at)
	}
}

func (t *trial) judgeStatus() {
	if !t.mustCount() {
		t.bound("counted", t.firstStatus(t.countsFault), 0)
		return
	}
	t.bound("counted", t.firstStatus(t.countsFault), countedBound)
	for _, s := range t.statuses {
		if s.at > countedBound && s.at < t.ended && (s.Healthy || s.Tolerance > 0) {
			t.fail("the status ignores the fault at %s: %s", seconds(s.at), describe(s.Status))
			return
		}
	}
}

func isFailed(m fleet.Member) bool {
	return m.Impaired != "" || m.LastContactMS < 0 || m.LastContactMS > maxContactMS
}

// countsFault reports whether a status counts an affected node as failed, for the right reason.
func (t *trial) countsFault(st fleet.Status) bool {
	return !st.Healthy && st.Tolerance <= 0 && slices.ContainsFunc(st.Nodes, func(m fleet.Member) bool {
		if t.effect != impaired {
			return m.Name == t.victim.Name && isFailed(m)
		}
		namesCause := t.namesAffected(m.Name+" "+m.Impaired) && strings.Contains(m.Impaired, "disk") == t.hungDisk
		return t.isAffected(m.Name) && m.Impaired != "" && namesCause
	})
}

func (t *trial) isAffected(name string) bool { return slices.Contains(t.affected, t.Fleet.Node(name)) }

// namesAffected reports whether a text contains the names of all affected nodes.
func (t *trial) namesAffected(text string) bool {
	return !slices.ContainsFunc(t.affected, func(n *fleet.Node) bool { return !strings.Contains(text, n.Name) })
}

// readinessChanges returns the checks that found a node's readiness changed. The first one found it unready.
func (t *trial) readinessChanges(n *fleet.Node) (changes []*request) {
	for _, q := range t.requests {
		wasReady := len(changes)%2 == 0
		if q.kind == kindReady && q.target == n.Name && (q.err == nil) != wasReady {
			changes = append(changes, q)
		}
	}
	return changes
}

// judgeReadiness allows one affected node to become unready. It must stay unready until the fault ends.
func (t *trial) judgeReadiness() {
	unready := never
	for _, n := range t.Fleet.Nodes {
		changes := t.readinessChanges(n)
		if len(changes) == 0 {
			continue
		}
		if t.effect == harmless || !t.isAffected(n.Name) || unready != never {
			t.fail("%s must stay ready:%s", n.Name, list(changes))
			continue
		}
		unready = changes[0].ended
		if len(changes) > 1 && changes[1].ended < t.ended && (!t.mayRecover || len(changes) > 2) {
			t.fail("the readiness of %s flaps:%s", n.Name, list(changes))
		}
	}
	var limit time.Duration
	if t.mustCount() {
		limit = unreadyBound
	}
	t.bound("unready", unready, limit)
}

func (t *trial) hasQueryBound(q *request) bool {
	return t.queryBound > 0 && q.kind == kindQuery && q.target != balancerName && !t.isAffected(q.target)
}

func (t *trial) mustSucceed(q *request) bool {
	return t.hasQueryBound(q) || (q.began >= servingBound && !slices.Contains(t.mayFail, q.kind))
}

// senderRequests returns the sender's attempts since the previous trial.
func (t *trial) senderRequests() (all []*request) {
	for _, a := range t.load.Take() {
		q := &request{kind: kindWrite, target: balancerName, began: a.Began.Sub(t.began), ended: a.Ended.Sub(t.began)}
		switch {
		case a.Acked():
		case a.Final():
			q.err = fmt.Errorf("%w: %d %s", errNeverAllowed, a.Status, a.Says)
		default:
			q.err = fmt.Errorf("%d %s", a.Status, a.Says)
		}
		all = append(all, q)
	}
	return all
}

func (t *trial) judgeRequests() {
	all := slices.DeleteFunc(append(t.senderRequests(), t.requests...), func(q *request) bool { return q.kind == kindReady })
	forbidden := map[string][]*request{}
	var failed int
	var lastFailure, slowest, slowestBounded time.Duration
	for _, q := range all {
		if q.began >= servingBound {
			slowest = max(slowest, q.ended-q.began)
		}
		if t.hasQueryBound(q) {
			slowestBounded = max(slowestBounded, q.ended-q.began)
		}
		if q.err == nil {
			continue
		}
		failed++
		lastFailure = max(lastFailure, q.began)
		if t.mustSucceed(q) || errors.Is(q.err, errNeverAllowed) {
			key := q.kind + " requests on " + q.target
			forbidden[key] = append(forbidden[key], q)
		}
	}
	t.note("%d of %d requests failed", failed, len(all))
	if failed > 0 {
		t.note("last failure sent %s", seconds(lastFailure))
	}
	t.note("slowest after %v took %s", servingBound, seconds(slowest))
	if t.queryBound > 0 {
		t.bound("slowest query on other nodes", slowestBounded, t.queryBound)
	}
	for _, key := range slices.Sorted(maps.Keys(forbidden)) {
		requests := forbidden[key]
		firstAndLast := slices.Compact([]*request{requests[0], requests[len(requests)-1]})
		t.fail("%d %s failed that must succeed:%s", len(requests), key, list(firstAndLast))
	}
}

func list(requests []*request) string {
	var b strings.Builder
	for _, q := range requests {
		fmt.Fprintf(&b, "\n  %v", q)
	}
	return b.String()
}

// summarize describes a status without the texts that change every second.
func summarize(st fleet.Status) string {
	text := fmt.Sprintf("leader %q, healthy %t, tolerance %d", st.Leader, st.Healthy, st.Tolerance)
	for _, m := range st.Nodes {
		if isFailed(m) {
			text += ", " + m.Name + " " + cmp.Or(m.Impaired, "is silent")
		}
	}
	return text
}

func describe(st fleet.Status) string {
	return fmt.Sprintf("%s; problems: %.200q", summarize(st), strings.Join(st.Problems, "; "))
}

// statusHistory lists the changes of the witness' status.
func (t *trial) statusHistory() string {
	var b strings.Builder
	b.WriteString("status:")
	for i, s := range t.statuses {
		if i == 0 || summarize(s.Status) != summarize(t.statuses[i-1].Status) {
			fmt.Fprintf(&b, "\n  %s: %s", seconds(s.at), describe(s.Status))
		}
	}
	return b.String()
}
