package prom

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// maxSeriesLookups limits how many single series one query looks up on the members; see wroteAs.
const maxSeriesLookups = 1000

// wroteAs implements history.Selection.WroteAs with the series that the members have. If they have
// the value under neither name, it guesses the name that the tenant uses for other values. If they
// have it under both, it looks up the series itself, and warns unless they have exactly one of its
// two forms.
//
// The lookups apply the request's filter, except its matchers on the forms of the label. These would hide the evidence
// for one form, and so give the filter a series that it does not match.
func (q *query) wroteAs(ctx context.Context, t *clusterpb.Tenant, original, name string, ls labels.Labels) bool {
	value := ls.Get(name)
	filter := slices.DeleteFunc(slices.Clone(q.scope.filter), func(m *labels.Matcher) bool { return exported.Names{original}.Involves(m.Name) })
	prefixed := q.valuesOnMembers(ctx, t, name, slices.Concat(exported.Lacking(original), filter))
	plain := q.valuesOnMembers(ctx, t, original, filter)
	_, isPrefixed := slices.BinarySearch(prefixed, value)
	_, isPlain := slices.BinarySearch(plain, value)
	if isPrefixed != isPlain {
		return isPrefixed
	}
	if !isPrefixed {
		q.bucket.note(coverage.Always, nil, map[string]string{"renamed": "older blocks do not record whether the label " + original + " was written with the prefix exported_, so older series may have the wrong label name"})
		return len(prefixed) > 0 && len(plain) == 0
	}
	has := func(ls labels.Labels, without string) bool {
		ms := slices.Concat(exported.Lacking(without), filter)
		ls.Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
		req := &peerpb.LabelsRequest{MinTime: -coverage.FarTime, MaxTime: coverage.FarTime, Name: model.MetricNameLabel, Matchers: read.EncodeMatchers(ms)}
		return slices.ContainsFunc(q.inquire(ctx, t, req), func(resp *peerpb.LabelsResponse) bool { return len(resp.GetValues()) > 0 })
	}
	if q.bucket.lookups.Add(1) <= maxSeriesLookups {
		if found := has(ls, original); found != has(labels.NewBuilder(ls).Del(name).Set(original, value).Labels(), name) {
			return found
		}
	}
	// The warning omits the value, because the series may not match the request's filter.
	text := fmt.Sprintf("samples may be missing or count twice: tenant %s writes both %s and %s with the same value, and the bucket returns both as %[3]s", t.GetId(), original, name)
	q.bucket.note(coverage.Always, map[cause.Code]string{cause.AmbiguousLabel: text}, nil)
	return true
}

// valuesOnMembers returns the sorted values of a label in the members' series that match ms. The
// values are cached by name, so ms must be the same in all calls for a name.
func (q *query) valuesOnMembers(ctx context.Context, t *clusterpb.Tenant, name string, ms []*labels.Matcher) []string {
	b, key := &q.bucket, [2]string{t.GetId(), name}
	b.mu.Lock()
	if b.written == nil {
		b.written = map[[2]string]func() []string{}
	}
	if b.written[key] == nil {
		b.written[key] = sync.OnceValue(func() []string {
			var all stringSet
			req := &peerpb.LabelsRequest{MinTime: -coverage.FarTime, MaxTime: coverage.FarTime, Name: name, Matchers: read.EncodeMatchers(slices.Concat(exported.Having(name), ms))}
			for _, resp := range q.inquire(ctx, t, req) {
				all.add(resp.GetValues()...)
			}
			return all.sorted()
		})
	}
	values := b.written[key]
	b.mu.Unlock()
	return values()
}

// inquire sends a request for labels to all members that may hold samples of a tenant, and returns
// their responses. They are not part of the result, so they are not checked for completeness.
func (q *query) inquire(ctx context.Context, t *clusterpb.Tenant, req *peerpb.LabelsRequest) []*peerpb.LabelsResponse {
	req.Tenant, req.Incarnation = t.GetId(), t.GetIncarnation()
	_, nodes := q.startRead(t, -coverage.FarTime, coverage.FarTime)
	out := make([]*peerpb.LabelsResponse, len(nodes))
	var asked sync.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			if resp, err := q.api.members.FetchLabels(ctx, node, req, q.account); err != nil {
				q.memberFailed(ctx, node, err)
			} else if q.charge(budget.StringsCost(resp.GetValues())) == nil {
				out[i] = resp
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(out, func(resp *peerpb.LabelsResponse) bool { return resp == nil })
}
