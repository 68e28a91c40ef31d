package fencing

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// counts holds a fencing scenario's write statistics, which show whether the scenario
// tested anything.
type counts struct {
	// unaffected counts writes to slots that did not move, sent to nodes that could reach
	// a quorum. The refused field counts how many of these writes were refused, and must be 0.
	unaffected, refused int
	// moving counts writes to slots that moved to other nodes. movingRefused counts how
	// many of these writes were refused and need a retry.
	moving, movingRefused int
	// closed counts writes that were refused because a node with an outdated slot table
	// sent them in an epoch that had been closed. The partly field counts requests that were stored
	// except for the series of moved slots. The late field counts samples that reached a slot's
	// former replica after the move, and which that replica must not store.
	closed, partly, late int
}

// check queries every node one last time, checks all write responses and stores, and sets the
// scenario's summary. The map argument holds each node's metric counters from the start of the
// scenario.
func (a *scenarioRun) check(ctx context.Context, counted map[string]map[string]float64) error {
	for _, n := range a.Fleet.Nodes {
		if err := a.readers.lastAnswer(ctx, n); err != nil {
			a.Found("%v", err)
		}
	}
	after, err := a.look(ctx)
	if err != nil {
		return err
	}
	answers := a.load.Take()
	for i := range answers {
		a.checkWrite(&answers[i], after)
		a.checkClosed(&answers[i])
	}
	a.meter.SetNodes(a.Fleet.Nodes)
	stale, now := 0.0, a.meter.Look(ctx)
	for node, c := range now {
		stale += c["stale series"] + c["stale shares"] - counted[node]["stale series"] - counted[node]["stale shares"]
	}
	for _, n := range a.Fleet.Nodes {
		// Skip stores that fetched samples from other replicas. Repair copies whole minutes of
		// data, which may include samples written just after a slot moved away.
		if fetched := "fetched from replicas"; a.Undisturbed(n.Name) && now[n.Name][fetched] == counted[n.Name][fetched] {
			if err := a.checkStore(ctx, n, answers); err != nil {
				return err
			}
		}
	}
	if stale == 0 {
		a.Found("no fence refused a write: nothing was tested")
	}
	moved := len(a.moved(after))
	if moved == 0 || moved == len(a.watched) || a.unaffected == 0 {
		a.Found("either no slot or every slot moved: nothing was tested")
	}
	a.Summary = fmt.Sprintf("%d of %d slots moved; %d requests acknowledged; %d writes to unmoved slots, %d refused; %d writes to moved slots, %d need a retry; "+
		"fences refused %.0f series; refused: %d writes in closed epochs, %d requests partially, %d late samples; queries: %d complete, %d incomplete",
		moved, len(a.watched), len(answers)-len(answers.Refused()), a.unaffected, a.refused, a.moving, a.movingRefused,
		stale, a.closed, a.partly, a.late, a.readers.complete, a.readers.incomplete)
	return nil
}

// reachable reports whether the receiving node could reach a quorum of the slot's replicas
// throughout the write.
func (a *scenarioRun) reachable(p *load.Answer, s testbed.Slot) bool {
	return a.Reached(p.Target, s.Replicas, p.Began, p.Ended) >= s.Quorum
}

// checkWrite checks that a write was not refused for series whose slots did not move and had a
// reachable quorum.
func (a *scenarioRun) checkWrite(p *load.Answer, after testbed.Table) {
	if a.isRefusedAsStale(p) {
		return
	}
	parts := a.parts[p.Template]
	excused, moving := 0, 0
	for _, i := range parts {
		was, is := a.before.Slots[a.watched[i]], after.Slots[a.watched[i]]
		switch {
		case !a.reachable(p, was), was.Changed != is.Changed && !a.reachable(p, is):
			excused++
		case was.Changed != is.Changed:
			excused++
			moving++
		}
	}
	single := len(parts) == 1
	switch {
	case single && moving == 1:
		a.moving++
		if !p.Acked() {
			a.movingRefused++
		}
	case single && excused == 0:
		a.unaffected++
	}
	if p.Acked() || excused == len(parts) {
		return
	}
	// A request that spans all test slots may fail partly, but only for series whose slot moved or
	// had no reachable quorum.
	if m := lacking.FindStringSubmatch(p.Says); m != nil && !single {
		if n, _ := strconv.Atoi(m[1]); n <= excused {
			a.partly++
			return
		}
	}
	a.refused++
	a.Found("%s refused %d series of unmoved slots with a reachable quorum, such as slot %d: sent at %s, response after %v: %d %s", p.Target, len(parts)-excused,
		a.watched[parts[0]], clock(p.Began), p.Ended.Sub(p.Began).Round(time.Millisecond), p.Status, p.Says)
}

const (
	// minStaleTime is the 15 rounds after which a node that misses a change is stale, less one for their phase.
	minStaleTime = 14 * time.Second
	// maxCatchUpTime allows for an election and Raft's backoff after a partition.
	maxCatchUpTime = 15 * time.Second
)

// isRefusedAsStale reports whether a node had to refuse a write, because the scenario has kept changes from it for so
// long that it may have missed a revocation; see docs/guarantees.md#revocations.
func (a *scenarioRun) isRefusedAsStale(p *load.Answer) bool {
	if p.Status != http.StatusServiceUnavailable || !strings.Contains(p.Says, "has a stale control state") {
		return false
	}
	return slices.ContainsFunc(a.unaware, func(u *unaware) bool {
		return u.node == p.Target && p.Ended.Sub(u.begin) >= minStaleTime && p.Began.Sub(u.end) < maxCatchUpTime
	})
}

var lacking = regexp.MustCompile(`^(\d+) of \d+ samples lack their quorum`)

func clock(t time.Time) string { return t.Format("15:04:05.000") }

// checkClosed checks the writes sent to a node that was cut off from slot table updates. Once a
// slot has moved and its previous epoch is closed, that node must not acknowledge writes to the
// slot.
func (a *scenarioRun) checkClosed(p *load.Answer) {
	unaware := a.unawareAt(p.Target, p.Began)
	if !p.Ended.Before(unaware.end) {
		return
	}
	for _, i := range a.parts[p.Template] {
		t := a.slotHistory.during(a.watched[i], p.Began, p.Ended)
		if t == nil || t.changed <= unaware.revision {
			continue
		}
		if !p.Acked() {
			a.closed++
			continue
		}
		a.Found("%s acknowledged a sample of slot %d at %s, although the slot had moved to %v at revision %d, which the node cannot have received, and the previous epoch was closed at %s",
			p.Target, a.watched[i], clock(p.Began), t.replicas, t.changed, clock(t.settled))
	}
}

// checkStore checks that a healthy node stores no sample written after it learned that the sample's
// slot had moved away and the previous epoch was closed. It also counts the attempts to write such
// samples by nodes with an outdated slot table. Slots of a node being removed are skipped, because
// their data may have been copied to any node.
func (a *scenarioRun) checkStore(ctx context.Context, n *fleet.Node, answers load.Answers) error {
	held := map[int]map[int64]bool{} // stored timestamps by series number
	err := load.Chunks(ctx, n, answers[0].Tenant, "", func(series int, chunk []load.Sample) error {
		if held[series] == nil {
			held[series] = map[int64]bool{}
		}
		for _, s := range chunk {
			held[series][s.At] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	for k := range answers {
		p := &answers[k]
		begin := p.Began
		thaw := a.Thawed(p.Target, p.Began)
		if thaw.After(begin) {
			begin = thaw // The node was frozen, so it handled the request only after it resumed.
		}
		for _, i := range a.parts[p.Template] {
			t := a.slotHistory.during(a.watched[i], begin, p.Ended)
			if t == nil || has(t.replicas, n) || a.leaver != nil && slices.Contains(t.replicas, a.leaver.Name) {
				continue
			}
			if heard := t.heard[n.Name]; heard.IsZero() || begin.Before(heard) {
				continue
			}
			if thaw.After(p.Began) || a.unawareAt(p.Target, p.Began).node != "" {
				a.late++
			}
			if held[a.series[i]][p.At] {
				a.Found("%s stores a sample of slot %d that %s forwarded at %s or later, although the slot has belonged only to %v since %s",
					n.Name, a.watched[i], p.Target, clock(begin), t.replicas, clock(t.settled))
			}
		}
	}
	return nil
}
