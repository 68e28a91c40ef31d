package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// blockCost is the memory in bytes that a read needs to check one block.
const blockCost = 512

// Failures remembers the sources that have failed during a query, so that it waits for each only once.
type Failures struct {
	mu     sync.Mutex
	all    map[*endpoint]error
	bucket error // of direct reads
}

// exchange adds a survey's failures to f, and the others to the survey.
func (f *Failures) exchange(s *survey) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.Copy(s.failed, f.all)
	f.all = maps.Clone(s.failed)
}

// survey finds the gateways that serve a plan's blocks.
type survey struct {
	*Client
	plan  *Plan
	probe probe

	mu     sync.Mutex
	failed map[*endpoint]error // gateways that are not asked again
}

func (c *Client) newSurvey(p *Plan) *survey {
	tenant := &storepb.LabelMatcher{Name: p.Tenant.Label, Value: p.Tenant.ID}
	s := &survey{Client: c, plan: p, failed: map[*endpoint]error{}, probe: probe{p.period, p.period, [][]*storepb.LabelMatcher{{tenant}}}}
	for i, n := range p.needs {
		if i == 0 {
			s.probe.span, s.probe.wanted = n.Period(), n.period
		}
		s.probe.span, s.probe.wanted = hull(s.probe.span, n.Period()), hull(s.probe.wanted, n.period)
	}
	if p.unchecked != nil && !c.allClusters {
		s.probe.selectors = [][]*storepb.LabelMatcher{
			{tenant, {Name: p.Tenant.ReplicaLabel, Type: storepb.LabelMatcher_RE, Value: catalogue.ReplicaPattern(p.Tenant.Cluster)}},
			{tenant, {Name: p.Tenant.ReplicaLabel, Type: storepb.LabelMatcher_NRE, Value: fmt.Sprintf("[0-9a-f]{%d}", len(p.Tenant.Cluster))}},
		}
	}
	return s
}

func hull(a, b ring.Period) ring.Period {
	return ring.Period{Begin: min(a.Begin, b.Begin), End: max(a.End, b.End)}
}

// note records a gateway's error, and reports whether there was none.
func (s *survey) note(e *endpoint, err error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failed[e] = err
	}
	return err == nil
}

// failure returns the errors of the shards in which all gateways have failed, or nil.
func (s *survey) failure() error {
	var texts []string
	for _, shard := range s.shards {
		if !slices.ContainsFunc(shard, func(e *endpoint) bool { return s.failed[e] == nil }) {
			for _, e := range shard {
				texts = append(texts, fmt.Sprintf("the Store Gateway %s failed: %v", e.address, s.failed[e]))
			}
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return errors.New(strings.Join(texts, "; "))
}

// moreViews returns the view of one more gateway of each shard that has one.
func (s *survey) moreViews(ctx context.Context, known []view) []view {
	views, failed := make([]view, len(s.shards)), maps.Clone(s.failed)
	var probes sync.WaitGroup
	for i, shard := range s.shards {
		probes.Go(func() {
			for _, e := range byPreference(shard) {
				if failed[e] != nil || slices.ContainsFunc(known, func(v view) bool { return v.endpoint == e }) {
					continue
				}
				if v, err := s.probe.look(ctx, e); s.note(e, err) {
					views[i] = v
					return
				}
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(views, func(v view) bool { return v.endpoint == nil })
}

// find returns views and the result of cover. It asks a shard's other gateways only for absent blocks.
func (s *survey) find(ctx context.Context) (views []view, served, unserved []need) {
	for unserved = s.plan.needs; ; {
		more := s.moreViews(ctx, views)
		if len(more) == 0 {
			return views, served, unserved
		}
		views = append(views, more...)
		if served, unserved = s.cover(ctx, s.plan, views); !slices.ContainsFunc(unserved, func(n need) bool { return !s.plan.isOnMembers(n) }) {
			return views, served, unserved
		}
	}
}

// read calls send concurrently for the requests that a selection needs, and checks that their blocks were
// served throughout. After a failure the requests are repeated, so send must tolerate receiving data twice.
func (c *Client) read(ctx context.Context, sel Selection, method string, send func(context.Context, request) error) error {
	p, cost := sel.Plan, blockCost*int64(len(sel.Plan.needs))
	if err := sel.Charge(cost); err != nil {
		return err
	}
	defer func() { _ = sel.Charge(-cost) }()
	if c.direct != nil {
		return c.direct.read(ctx, sel, send)
	}
	s := c.newSurvey(p)
	sel.Failures.exchange(s)
	for retried := false; ; {
		views, served, unserved := s.find(ctx)
		failures := len(s.failed)
		needs := slices.Concat(served, unserved, p.uncheckedBlocks(views))
		c.findIgnored(ctx, p, needs)
		s.readViews(ctx, views, sel.requests(views, needs), method, send)
		for _, err := range s.failed {
			if ctx.Err() != nil || errors.As(err, new(abortError)) {
				return cmp.Or(ctx.Err(), err)
			}
		}
		gone := slices.DeleteFunc(served, func(n need) bool { _, whole := serving(views, n); return whole })
		failed := len(s.failed) > failures
		switch sel.Failures.exchange(s); {
		case failed:
		case len(gone) > 0 && !retried:
			retried = true
		case p.unchecked != nil && p.essential:
			return s.failure()
		default:
			return p.noteUnserved(append(unserved, gone...), s.failure())
		}
	}
}

// uncheckedBlocks returns the views' blocks if the plan has no catalogue to check them against.
func (p *Plan) uncheckedBlocks(views []view) (all []need) {
	for i := 0; p.unchecked != nil && i < len(views); i++ {
		for id := range views[i].blocks {
			b := cmp.Or(p.catalogue.Find(p.Tenant.ID, id), &catalogue.Block{ID: id, Form: catalogue.FormOf(id)})
			if !p.hidesAll(b) {
				all = append(all, need{Block: b, period: p.period})
			}
		}
	}
	return all
}

// readViews sends the requests of each view, and then reduces the view to the blocks that were read and are
// still served.
func (s *survey) readViews(ctx context.Context, views []view, requests [][]request, method string, send func(context.Context, request) error) {
	var reads sync.WaitGroup
	for i, v := range views {
		views[i].blocks = map[ulid.ULID]bool{}
		if len(requests[i]) == 0 {
			continue
		}
		reads.Go(func() {
			for _, r := range requests[i] {
				if !s.note(v.endpoint, r.run(ctx, v.endpoint, method, send)) {
					return
				}
			}
			if s.plan.unchecked != nil {
				return
			}
			after, err := s.probe.look(ctx, v.endpoint)
			s.note(v.endpoint, err)
			views[i].period, _ = coverage.Intersect(v.period, after.period)
			for _, r := range requests[i] {
				for id := range r.blocks {
					views[i].blocks[id] = after.blocks[id] && after.connection == v.connection
				}
			}
		})
	}
	reads.Wait()
}
