package life

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// ruleFile has results that do not depend on the senders. The alerts read the sample that their own evaluation has
// recorded, so a read that misses it ends them.
const ruleFile = `groups:
- name: life
  interval: %[1]s
  labels: {watch: "%[2]s"}
  rules:
  - record: life:clock
    expr: vector(time())
  - alert: Firing
    expr: life:clock{watch="%[2]s"} == time()
    for: %[3]s
  - alert: Pending
    expr: life:clock{watch="%[2]s"} == time()
    for: 1y
`

// holdIntervals is the "for" of the alert Firing, in evaluation intervals.
const holdIntervals = 2

// ruleWatch checks the rule group of one tenant incarnation. The mutex of excuses guards the fields that change.
type ruleWatch struct {
	excuses
	tenant string
	id     string // value of the label "watch"

	applied    time.Time
	next       time.Time // time of the first unchecked evaluation; zero until a result is read
	previous   results   // of the last evaluation that was found
	mayRestart bool      // whether an evaluation since then had an excuse
	firesUntil time.Time // the alert's end in Alertmanager; zero unless it is firing

	audited time.Time // time of the last audit
	found   []period  // from each evaluation with results to the read that found them
	// deadlines counts the reads at the end of a delay. The other fields count excused violations.
	deadlines, missing, restarts, resolutions int
}

// results holds the values of one evaluation: life:clock, and ALERTS_FOR_STATE of each alert. 0 means no sample.
type results struct{ clock, firing, pending float64 }

// errorf returns an error with the latest excuses. The caller holds mu.
func (w *ruleWatch) errorf(format string, args ...any) error {
	tail := func(all []period) []period { return all[max(len(all)-3, 0):] }
	return fmt.Errorf("rules of tenant %s: %s; allowed delays: %q; outages: %q; losses: %q",
		w.tenant, fmt.Sprintf(format, args...), tail(w.delays), tail(w.outages), tail(w.losses))
}

// addRules gives a new tenant its rule group, and restarts the sender together with the audits.
func (c *cluster) addRules(t *tenant) {
	t.stop()
	t.rules = &ruleWatch{
		excuses: excuses{interval: c.ruleInterval, failover: c.timing.Stretch(ruleFailover), slack: c.timing.Stretch(ruleSlack)},
		tenant:  t.name, id: strconv.FormatInt(t.salt, 10), applied: time.Now(),
	}
	c.locked(func() { c.watches[t.rules.id] = t.rules })
	applied := t.loseResults(time.Now(), openEnd) // A new group has no checkpoint.
	t.start()
	t.applyRules("")
	applied()
	c.delayRules(t)
}

// applyRules applies ruleFile with additional rules, if the tenant has rules.
func (t *tenant) applyRules(more string) {
	c, w := t.cluster, t.rules
	if w == nil {
		return
	}
	path := filepath.Join(c.Dir, "life.yml")
	text := fmt.Sprintf(ruleFile, model.Duration(w.interval), w.id, model.Duration(holdIntervals*w.interval))
	require.NoError(c.t, os.WriteFile(path, []byte(text+more), 0o600))
	c.operate("rules", "apply", "--tenant", t.name, path)
}

// auditRules checks the tenant's rules once per interval and at the end of each delay, until ctx is done.
func (t *tenant) auditRules(ctx context.Context) {
	w := t.rules
	for turn := 0; ; turn++ {
		from, pause := w.planAudit()
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		now := time.Now()
		dropped := min(t.cluster.droppable.Load(), now.Add(-minDropAge).UnixMilli())
		from = time.UnixMilli(max(from.UnixMilli(), max(t.horizon(), dropped)+lookback.Milliseconds()))
		var err error
		if stored, ok := t.readResults(ctx, turn, from); ok {
			err = w.checkResults(stored, period{from, now})
		}
		if err := cmp.Or(err, w.checkFiring()); err != nil {
			t.cluster.fail("%v", err)
		}
	}
}

// planAudit returns the start of the unchecked evaluations, and the time until the next audit.
func (w *ruleWatch) planAudit() (from time.Time, pause time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.audited = time.Now()
	untilDeadline := time.Until(w.delays.at(w.audited).to)
	return cmp.Or(w.next, w.applied), min(cmp.Or(untilDeadline, w.interval), w.interval)
}

// readResults queries a node without faults, and returns the results by evaluation time in Unix milliseconds. It
// ignores warnings, which are no excuse.
func (t *tenant) readResults(ctx context.Context, turn int, from time.Time) (stored map[int64]results, ok bool) {
	c := t.cluster
	up := c.running()
	c.locked(func() { up = slices.DeleteFunc(up, (*node).hasFault) })
	if len(up) == 0 {
		return nil, false
	}
	query := fmt.Sprintf(`{__name__=~"life:clock|ALERTS_FOR_STATE",watch=%q}[%ds]`, t.rules.id, (time.Since(from)+queryOffset)/time.Second+2)
	form := url.Values{"query": {query}, "time": {strconv.FormatInt(time.Now().Unix(), 10)}}
	address := "http://" + up[turn%len(up)].cfg.Write + "/api/v1/query?" + form.Encode()
	a, err := fleet.Ask(ctx, c.Client, http.MethodGet, address, map[string]string{"THANOS-TENANT": t.name}, nil)
	var response struct{ Data struct{ Result model.Matrix } }
	if err != nil || a.Status != http.StatusOK || json.Unmarshal(a.Body, &response) != nil {
		return nil, false
	}
	stored = map[int64]results{}
	for _, series := range response.Data.Result {
		for _, sample := range series.Values {
			due := int64(sample.Timestamp.Add(queryOffset))
			r := stored[due]
			switch series.Metric[model.AlertNameLabel] {
			case "Firing":
				r.firing = float64(sample.Value)
			case "Pending":
				r.pending = float64(sample.Value)
			default:
				r.clock = float64(sample.Value)
			}
			stored[due] = r
		}
	}
	return stored, true
}

// checkResults checks the evaluations in order, up to the first that may still be delayed.
func (w *ruleWatch) checkResults(stored map[int64]results, read period) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.next.IsZero() {
		if len(stored) == 0 { // checkFiring reports a group that never starts.
			return nil
		}
		w.next = time.UnixMilli(slices.Min(slices.Collect(maps.Keys(stored))))
	}
	if slices.ContainsFunc(w.delays, func(p period) bool { return p.to.Equal(read.to) }) {
		w.deadlines++
	}
	for ; ; w.next = w.next.Add(w.interval) {
		r := stored[w.next.UnixMilli()]
		excused := w.next.Before(read.from) || w.mayLack(w.next, time.Now())
		deadline := w.delays.at(w.next.Add(w.slack)).to
		switch {
		case min(r.clock, r.firing, r.pending) > 0:
			if err := w.checkValues(r, excused); err != nil {
				return err
			}
		case read.to.Before(deadline) && read.to.Sub(w.next) <= maxCatchUp:
			return nil
		case excused:
			w.missing++
			w.mayRestart = true
		default:
			return w.errorf("the evaluation of %s is missing or late: it has %+v, and %d evaluations were read", age(w.next), r, len(stored))
		}
	}
}

// checkValues checks the results of the evaluation at w.next. The caller holds mu.
func (w *ruleWatch) checkValues(r results, excused bool) error {
	if int64(math.Round(r.clock*1000)) != w.next.Add(-queryOffset).UnixMilli() {
		return w.errorf("the evaluation of %s recorded the time %.3f", age(w.next), r.clock)
	}
	if len(w.found) > 0 && (r.firing != w.previous.firing || r.pending != w.previous.pending) {
		if !excused && !w.mayRestart {
			return w.errorf("a for timer started again on %s: %+v follows %+v", age(w.next), r, w.previous)
		}
		w.restarts++
	}
	w.previous, w.mayRestart = r, false
	w.found = append(w.found, period{w.next, time.Now()})
	return nil
}

// ruleCounts sums up the audits of all tenants.
type ruleCounts struct {
	due, found int // evaluations
	// checked counts the found evaluations for which no excuse would have allowed a gap or a restarted timer.
	// alertChecked counts the found evaluations at whose time the alert had no excuse to end.
	checked, alertChecked                     int
	deadlines, missing, restarts, resolutions int // see ruleWatch
}

func (n ruleCounts) String() string {
	return fmt.Sprintf("%d rule evaluations due, %d found, %d checked for gaps and timers, %d for alerts, %d failover deadlines checked; "+
		"excused: %d missing or expired evaluations, %d restarted timers, %d resolved alerts",
		n.due, n.found, n.checked, n.alertChecked, n.deadlines, n.missing, n.restarts, n.resolutions)
}

func (c *cluster) countRules() (n ruleCounts) {
	for _, w := range c.watches {
		w.mu.Lock()
		n.due += int(w.audited.Sub(w.applied) / w.interval)
		n.found += len(w.found)
		for _, p := range w.found {
			if !w.mayLack(p.from, p.to) {
				n.checked++
			}
			if !w.mayResolve(p.from) {
				n.alertChecked++
			}
		}
		n.deadlines += w.deadlines
		n.missing += w.missing
		n.restarts += w.restarts
		n.resolutions += w.resolutions
		w.mu.Unlock()
	}
	return n
}

// checkRuleCoverage fails the test unless most evaluations were checked without an excuse.
func (c *cluster) checkRuleCoverage() {
	n := c.countRules()
	c.t.Logf("seed %d: %v", *seedFlag, n)
	possible := n.due
	if *daysFlag > 0 { // One blackout can take half of such a run.
		possible -= n.missing
	}
	// A list of actions may consist of outages only.
	if checked := min(n.checked, n.alertChecked); checked < possible/2 && *actionsFlag == "" {
		c.fail("only %d of %d rule evaluations were checked without an excuse", checked, possible)
	}
}
