package history

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// stringSet collects label names or values, and charges their memory. It is safe for concurrent
// use.
type stringSet struct {
	charge func(int64) error

	mu  sync.Mutex
	all map[string]bool
}

func (w *stringSet) add(more ...string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var size int64
	for i, s := range more {
		if s != "" && !w.all[s] {
			w.all[strings.Clone(s)] = true
			size += budget.StringsCost(more[i : i+1])
		}
	}
	return w.charge(size)
}

// Labels returns the values of a label in the selected series, or their label names if name is "".
// The result is sorted. If Labels fails, it also returns the strings that it has received.
func (c *Client) Labels(ctx context.Context, s Selection, name string) ([]string, error) {
	w := &stringSet{charge: s.Charge, all: map[string]bool{}}
	method := methodLabelValues
	if name == "" {
		method = methodLabelNames
	}
	s.Deleted = s.Deleted.WithoutExpiries()
	err := c.read(ctx, s, method, matchingIgnored(func(ctx context.Context, r request) error { return r.collect(ctx, name, w) }))
	return slices.Sorted(maps.Keys(w.all)), err
}

// collect adds the label names or values to w. Where uploads may have renamed a label, it lists the
// series, because only their other labels reveal the original name. It does the same for deleted series.
func (r request) collect(ctx context.Context, name string, w *stringSet) error {
	if r.ignores(name) {
		return nil
	}
	fromSeries := func(inBlock ...*labels.Matcher) error {
		return r.eachSeries(ctx, inBlock, true, func(ls labels.Labels, _ []Chunk) error {
			if name != "" {
				return w.add(ls.Get(name))
			}
			var names []string
			ls.Range(func(l labels.Label) { names = append(names, l.Name) })
			return w.add(names...)
		})
	}
	if r.Tenant.mayBeRenamed(name) {
		r.Matchers = slices.Concat(r.Matchers, exported.Having(name))
	}
	if slices.ContainsFunc(r.Matchers, func(m *labels.Matcher) bool { return r.Tenant.mayBeRenamed(m.Name) }) {
		return fromSeries()
	}
	if r.direct != nil && r.hides { // postings have no times
		return fromSeries()
	}
	if some, err := r.selectsDeleted(ctx); err != nil {
		return err
	} else if some {
		return fromSeries()
	}
	if r.direct != nil && name != "" {
		return r.direct.labels(ctx, r.Matchers, name, w)
	}
	found, err := r.list(ctx, name)
	if name == "" {
		for _, one := range found {
			if err == nil && r.Tenant.mayBeRenamed(one) && !slices.Contains(r.Tenant.added(), one) {
				err = fromSeries(exported.Having(one)...)
			}
		}
		found = slices.DeleteFunc(found, r.Tenant.mayBeRenamed)
		found = slices.DeleteFunc(found, r.ignores)
	}
	if err := w.add(found...); err != nil {
		return abortError{err}
	}
	return err
}

// list returns the label names or values in the blocks. A gateway's warning is an error.
func (r request) list(ctx context.Context, name string) (found []string, _ error) {
	if r.direct != nil {
		return r.direct.list(ctx, r.Matchers, name)
	}
	ms, limit := r.Matchers, grpc.MaxCallRecvMsgSize(r.maxBytes)
	if len(ms) > 0 || r.hides || len(r.Deleted) > 0 {
		ms = withName(ms)
	}
	var warnings []string
	if name == "" {
		resp, err := r.store.LabelNames(ctx, &storepb.LabelNamesRequest{
			Start: r.period.Begin, End: r.period.End, Matchers: r.Tenant.matchers(ms), Hints: r.hints("LabelNamesRequestHints"),
			PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT,
		}, limit)
		if err != nil {
			return nil, err
		}
		found, warnings = resp.GetNames(), resp.GetWarnings()
		r.received(resp.SizeVT())
	} else {
		resp, err := r.store.LabelValues(ctx, &storepb.LabelValuesRequest{
			Start: r.period.Begin, End: r.period.End, Matchers: r.Tenant.matchers(ms), Hints: r.hints("LabelValuesRequestHints"),
			PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT, Label: name, Limit: int64(r.Limit),
		}, limit)
		if err != nil {
			return nil, err
		}
		found, warnings = resp.GetValues(), resp.GetWarnings()
		r.received(resp.SizeVT())
	}
	if len(warnings) > 0 {
		return found, errors.New(warnings[0])
	}
	return found, nil
}
