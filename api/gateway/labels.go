package gateway

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/model/labels"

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
	err := c.collect(ctx, s, name, w)
	return slices.Sorted(maps.Keys(w.all)), err
}

// collect adds the label names or values to w. Where uploads may have renamed a label, it lists the
// series, because only their other labels reveal the original name.
func (c *Client) collect(ctx context.Context, s Selection, name string, w *stringSet) error {
	fromSeries := func(inBlock ...*labels.Matcher) error {
		return c.eachSeries(ctx, s, inBlock, true, func(ls labels.Labels, _ []Chunk) error {
			if name != "" {
				return w.add(ls.Get(name))
			}
			var names []string
			ls.Range(func(l labels.Label) { names = append(names, l.Name) })
			return w.add(names...)
		})
	}
	if s.Tenant.mayBeRenamed(name) {
		s.Matchers = slices.Concat(s.Matchers, exported.Having(name))
	}
	if slices.ContainsFunc(s.Matchers, func(m *labels.Matcher) bool { return s.Tenant.mayBeRenamed(m.Name) }) {
		return fromSeries()
	}
	err := c.list(ctx, s, name, w)
	if name != "" {
		return err
	}
	for _, renamed := range s.Tenant.dropRenamed(w) {
		if err == nil {
			err = fromSeries(exported.Having(renamed)...)
		}
	}
	return err
}

// dropRenamed removes the external and the exported_ labels from a set of label names, and returns
// the exported_ labels.
func (t Tenant) dropRenamed(w *stringSet) (renamed []string) {
	for found := range w.all {
		if t.mayBeRenamed(found) {
			if delete(w.all, found); !slices.Contains(t.added(), found) {
				renamed = append(renamed, found)
			}
		}
	}
	return renamed
}

// list adds the label names or values that the gateways list for the selection to w.
func (c *Client) list(ctx context.Context, s Selection, name string, w *stringSet) error {
	if s.minTime() > s.MaxTime {
		return nil
	}
	ms, method := s.Matchers, methodLabelValues
	if len(ms) > 0 || s.Tenant.NotBefore != 0 {
		ms = withName(ms)
	}
	if name == "" {
		method = methodLabelNames
	}
	return c.eachShard(ctx, method, func(ctx context.Context, e *endpoint, received func(int)) error {
		var found, warnings []string
		if name == "" {
			resp, err := e.store.LabelNames(ctx, &storepb.LabelNamesRequest{
				Start: s.minTime(), End: s.MaxTime, Matchers: s.Tenant.matchers(ms), Hints: s.Tenant.hints("LabelNamesRequestHints"),
				PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT,
			})
			if err != nil {
				return err
			}
			found, warnings = resp.GetNames(), resp.GetWarnings()
			received(resp.SizeVT())
		} else {
			resp, err := e.store.LabelValues(ctx, &storepb.LabelValuesRequest{
				Start: s.minTime(), End: s.MaxTime, Matchers: s.Tenant.matchers(ms), Hints: s.Tenant.hints("LabelValuesRequestHints"),
				PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT, Label: name, Limit: int64(s.Limit),
			})
			if err != nil {
				return err
			}
			found, warnings = resp.GetValues(), resp.GetWarnings()
			received(resp.SizeVT())
		}
		if err := w.add(found...); err != nil {
			return abortError{err}
		}
		if len(warnings) > 0 {
			return errors.New(warnings[0])
		}
		return nil
	})
}
