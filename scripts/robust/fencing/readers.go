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
	// readPatience is longer than a node waits for a leader and a silent member.
	readPatience = 30 * time.Second
)

// reading is a node's answer to a query.
type reading struct {
	complete bool
	says     string // why it is not
	// found are the values by the number of the series and Unix milliseconds.
	found map[int]map[int64]float64
}

var errNoAnswer = errors.New("no answer")

// read queries a node for all samples of a tenant.
func read(ctx context.Context, n *fleet.Node, tenant string) (reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readPatience)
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
		return reading{says: a.ErrorType + ": " + a.Error}, nil
	}
	r := reading{complete: complete == "true", says: "no word of it", found: map[int]map[int64]float64{}}
	all, err := fleet.Results(answer)
	for _, s := range all {
		number, bad := load.Number(s.Metric["__name__"], s.Metric["pod"])
		err = errors.Join(err, bad)
		r.found[number] = s.Values
	}
	return r, err
}

// explains says whether an incomplete answer names the ring, the slots and the missing
// nodes, or says why it cannot.
func (r reading) explains() bool {
	switch {
	case strings.Contains(r.says, "incomplete answer"):
		return strings.Contains(r.says, `ring "default" slots `) && strings.Contains(r.says, ", missing n") ||
			strings.Contains(r.says, "it cannot tell who holds what") || strings.Contains(r.says, "no leader has confirmed revision")
	default: // a node that has just started, or is busy, says other things
		return strings.HasPrefix(r.says, "timeout:") || strings.HasPrefix(r.says, "unavailable:")
	}
}

// lost counts the acknowledged samples that an answer lacks, and describes the first.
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
				first = fmt.Sprintf("%d of slot %d, acknowledged by %s at %s", p.At, a.watched[part], p.Target, clock(p.Ended))
			}
		}
	}
	return n, first
}

// readers query every node.
type readers struct {
	*scenarioRun
	tenant string

	mu                   sync.Mutex
	complete, incomplete int
	asked                map[string]time.Time // when the last answer of a node was asked for
}

// once queries a node and checks the answer. complete says whether the answer is marked so.
func (r *readers) once(ctx context.Context, n *fleet.Node) (complete bool, says string) {
	before := r.load.Answers() // all that was acknowledged before it is asked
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
		r.Found("%s answers a query with %v", n.Name, err)
		return false, err.Error()
	case !got.complete:
		r.incomplete++
		if !got.explains() {
			r.Found("%s says of an incomplete answer only %q", n.Name, got.says)
		}
		return false, got.says
	}
	r.complete++
	if lost, first := r.lost(got, before); lost > 0 {
		r.Found("%s calls its answer of %s complete, which lacks %d acknowledged samples: %s", n.Name, clock(began), lost, first)
	}
	return true, ""
}

// ask queries a node again and again until ctx ends.
func (r *readers) ask(ctx context.Context, n *fleet.Node) {
	for ctx.Err() == nil {
		r.once(ctx, n)
		_ = fleet.Rest(ctx, readPace)
	}
}

// answered waits until each node has answered a query that was sent after since. If a
// member is silent, the first answer takes ten seconds.
func (r *readers) answered(ctx context.Context, nodes []*fleet.Node, since time.Time) error {
	return fleet.AwaitWithin(ctx, patience, 50*time.Millisecond, func(context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, n := range nodes {
			if !r.asked[n.Name].After(since) {
				return fmt.Errorf("%s answers no query", n.Name)
			}
		}
		return nil
	})
}

// lastAnswer waits until a node gives a complete answer after all faults have ended.
func (r *readers) lastAnswer(ctx context.Context, n *fleet.Node) error {
	return fleet.AwaitWithin(ctx, patience, 200*time.Millisecond, func(ctx context.Context) error {
		if ok, says := r.once(ctx, n); !ok {
			return fmt.Errorf("%s gives no complete answer after all faults have ended: %s", n.Name, says)
		}
		return nil
	})
}
