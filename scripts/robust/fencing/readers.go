package fencing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	readPace = 700 * time.Millisecond
	// readTimeout is the client's query timeout. It exceeds the sum of the server's timeouts for
	// finding a leader and for an unresponsive member.
	readTimeout = 30 * time.Second
)

// reading holds a node's parsed response to a query.
type reading struct {
	complete bool
	reason   string // reason why the result is incomplete
	// found holds the returned sample values by series number and timestamp in Unix
	// milliseconds.
	found map[int]map[int64]float64
}

var errNoAnswer = errors.New("no response")

// read queries a node for all samples of a tenant.
func read(ctx context.Context, n *fleet.Node, tenant string) (reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	url := n.QueryURL(`{__name__=~".+"}[15m]`, time.Now().Add(time.Second))
	a, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, url, map[string]string{"THANOS-TENANT": tenant}, nil)
	if err != nil {
		return reading{}, fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	return readingOf(a.Status, a.Header.Get("Muster-Complete"), a.Body)
}

func readingOf(status int, complete string, answer []byte) (reading, error) {
	if status != http.StatusOK {
		var a struct{ ErrorType, Error string }
		if err := json.Unmarshal(answer, &a); err != nil || status != http.StatusServiceUnavailable {
			return reading{}, fmt.Errorf("status %d: %s", status, answer)
		}
		return reading{reason: a.ErrorType + ": " + a.Error}, nil
	}
	r := reading{complete: complete == "true", reason: "no reason given", found: map[int]map[int64]float64{}}
	all, err := fleet.Results(answer)
	for _, s := range all {
		number, bad := load.Number(s.Metric["__name__"], s.Metric["pod"])
		err = errors.Join(err, bad)
		r.found[number] = s.Values
	}
	return r, err
}

// explains reports whether an incomplete query result names the ring, the slots and the
// missing nodes, or gives a reason why they are unknown.
func (r reading) explains() bool {
	switch {
	case strings.Contains(r.reason, "incomplete answer"):
		return strings.Contains(r.reason, `ring "default" slots `) && strings.Contains(r.reason, ", missing n") ||
			strings.Contains(r.reason, "but other members are at") || strings.Contains(r.reason, "no leader has confirmed revision")
	default: // A node that is busy or has just started returns other errors.
		return strings.HasPrefix(r.reason, "timeout:") || strings.HasPrefix(r.reason, "unavailable:")
	}
}

// lost counts the acknowledged samples that are missing from a query result, and
// describes the first missing sample.
func (a *scenarioRun) lost(r reading, before load.Answers) (n int, first string) {
	for i := range before {
		p := &before[i]
		if !p.Acked() {
			continue
		}
		for k, part := range a.parts[p.Template] {
			if v, ok := r.found[a.series[part]][p.At]; ok && v == load.Value(k, p.Round) {
				continue
			}
			if n++; n == 1 {
				first = fmt.Sprintf("timestamp %d in slot %d, acknowledged by %s at %s", p.At, a.watched[part], p.Target, clock(p.Ended))
			}
		}
	}
	return n, first
}

// readers queries every node during a scenario and checks the results.
type readers struct {
	*scenarioRun
	tenant string

	mu                   sync.Mutex
	complete, incomplete int
	asked                map[string]time.Time // start time of the last completed query, by node
}

// once sends one query to a node and checks the result. It reports whether the result is
// marked complete, and the reason if not.
func (r *readers) once(ctx context.Context, n *fleet.Node) (complete bool, says string) {
	before := r.load.Answers() // Every write acknowledged before the query must be in its result.
	began := time.Now()
	got, err := read(ctx, n, r.tenant)
	if errors.Is(err, errNoAnswer) {
		return false, err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked[n.Name] = began
	switch {
	case err != nil:
		r.Found("query on %s failed: %v", n.Name, err)
		return false, err.Error()
	case !got.complete:
		r.incomplete++
		if !got.explains() {
			r.Found("%s returned an incomplete result without naming what is missing: %q", n.Name, got.reason)
		}
		return false, got.reason
	}
	r.complete++
	if lost, first := r.lost(got, before); lost > 0 {
		r.Found("%s marked its result at %s as complete, but %d acknowledged samples are missing: %s", n.Name, clock(began), lost, first)
	}
	return true, ""
}

// ask queries a node repeatedly until ctx is done.
func (r *readers) ask(ctx context.Context, n *fleet.Node) {
	for ctx.Err() == nil {
		r.once(ctx, n)
		_ = fleet.Rest(ctx, readPace)
	}
}

// answered waits until each node has responded to a query that was sent after the given
// time. If a member is unresponsive, the first response takes ten seconds.
func (r *readers) answered(ctx context.Context, nodes []*fleet.Node, since time.Time) error {
	return fleet.AwaitWithin(ctx, waitTimeout, 50*time.Millisecond, func(context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, n := range nodes {
			if !r.asked[n.Name].After(since) {
				return fmt.Errorf("%s does not respond to queries", n.Name)
			}
		}
		return nil
	})
}

// lastAnswer waits until a node returns a complete result after all faults have ended.
func (r *readers) lastAnswer(ctx context.Context, n *fleet.Node) error {
	return fleet.AwaitWithin(ctx, waitTimeout, 200*time.Millisecond, func(ctx context.Context) error {
		if ok, says := r.once(ctx, n); !ok {
			return fmt.Errorf("%s returns no complete result although all faults have ended: %s", n.Name, says)
		}
		return nil
	})
}
