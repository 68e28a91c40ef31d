package fencing

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// counts are what a scenario had, to say whether it has tested anything.
type counts struct {
	// unaffected writes were of slots that did not change, at nodes that reached a
	// quorum; refused counts those of them that were refused, which is 0.
	unaffected, refused int
	// moving writes were of slots that moved; movingRefused have to be repeated.
	moving, movingRefused int
	// closed counts the writes that an unaware node could not have acknowledged in a closed
	// epoch, partly the requests of which all was stored but what had moved, and late the
	// samples that former owners were offered too late and do not have.
	closed, partly, late int
}

// check queries every node a last time, checks all writes and stores, and sums up. counted are
// the nodes' counters at the beginning.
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
		// A replica that fetches what it missed gets whole minutes, also those in which a slot moved.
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
		a.Found("no slot moved, or all of them did: nothing was tested")
	}
	a.Summary = fmt.Sprintf("%d of %d slots moved; %d requests acknowledged; %d writes of slots that stayed, %d refused; %d writes of slots that moved, %d to be repeated; "+
		"fences refused %.0f series; refused: %d writes in closed epochs, %d requests in part, %d late samples; queries: %d complete, %d incomplete",
		moved, len(a.watched), len(answers)-len(answers.Refused()), a.unaffected, a.refused, a.moving, a.movingRefused,
		stale, a.closed, a.partly, a.late, a.readers.complete, a.readers.incomplete)
	return nil
}

// reachable says whether the node could reach a quorum of the slot's replicas throughout
// the write.
func (a *scenarioRun) reachable(p *load.Answer, s testbed.Slot) bool {
	return a.Reached(p.Target, s.Replicas, p.Began, p.Ended) >= s.Quorum
}

// checkWrite checks a write: it must not be refused for series whose slots have not moved and
// whose quorum could be reached.
func (a *scenarioRun) checkWrite(p *load.Answer, after testbed.Table) {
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
		if a.moving++; !p.Acked() {
			a.movingRefused++
		}
	case single && excused == 0:
		a.unaffected++
	}
	if p.Acked() || excused == len(parts) {
		return
	}
	// Of a request with all series, those may lack their quorum that moved or could not reach it.
	if m := lacking.FindStringSubmatch(p.Says); m != nil && !single {
		if n, _ := strconv.Atoi(m[1]); n <= excused {
			a.partly++
			return
		}
	}
	a.refused++
	a.Found("%s refused %d series of slots that have not changed and whose quorum it could reach, such as %d: %s after %v: %d %s", p.Target, len(parts)-excused,
		a.watched[parts[0]], clock(p.Began), p.Ended.Sub(p.Began).Round(time.Millisecond), p.Status, p.Says)
}

var lacking = regexp.MustCompile(`^(\d+) of \d+ samples lack their quorum`)

func clock(t time.Time) string { return t.Format("15:04:05.000") }

// checkClosed checks writes through a node that could not know of a slot's move, after the
// former epoch was closed: none may be acknowledged.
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
		a.Found("%s acknowledged a sample of slot %d at %s, though that had gone to %v at revision %d, of which it could not have heard, and its epoch was closed at %s",
			p.Target, a.watched[i], clock(p.Began), t.replicas, t.changed, clock(t.settled))
	}
}

// checkStore checks that an undisturbed node has no sample that was written after the
// node knew that the slot had moved away and the former epoch was closed. It counts those
// that came from a node that did not know of the move yet. Any node may have backfilled the
// samples of a leaver.
func (a *scenarioRun) checkStore(ctx context.Context, n *fleet.Node, answers load.Answers) error {
	held := map[int]map[int64]bool{} // times by series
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
			begin = thaw // it was frozen: whatever it did with the request, it did then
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
				a.Found("%s has a sample of slot %d that %s sent out at %s or later, when the slot was of %v alone since %s",
					n.Name, a.watched[i], p.Target, clock(begin), t.replicas, clock(t.settled))
			}
		}
	}
	return nil
}
