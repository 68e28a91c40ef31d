package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// stringSet collects label names or values.
type stringSet struct {
	seen  map[string]struct{}
	limit int64
}

// add inserts copies of the strings, because a TSDB's strings are valid only until its querier is
// closed.
func (w *stringSet) add(all ...string) {
	if w.seen == nil {
		w.seen = map[string]struct{}{}
	}
	for _, s := range all {
		if _, ok := w.seen[s]; !ok {
			w.seen[strings.Clone(s)] = struct{}{}
		}
	}
}

// list returns the strings in sorted order, truncated to the limit.
func (w *stringSet) list() []string {
	out := slices.Sorted(maps.Keys(w.seen))
	if w.limit > 0 && int64(len(out)) > w.limit {
		out = out[:w.limit]
	}
	return out
}

// forEachTenant calls f with a querier for every tenant whose external labels match. A tenant that
// cannot be read yet produces a warning. The label argument is the label whose values are listed, or "".
func (s *Server) forEachTenant(ctx context.Context, label string, mint, maxt int64, in []*storepb.LabelMatcher,
	f func(v tenantView, q storage.ChunkQuerier, inner []*labels.Matcher) error,
) (warnings []string, err error) {
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return nil, err
	}
	account := s.openAccount(ctx)
	defer account.Close()
	matchers, err := budget.ParseMatchers(account, in, matchTypes)
	if err != nil {
		return nil, err
	}
	for _, v := range views {
		inner, ok := splitExternal(matchers, v.external)
		if !ok {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, status.FromContextError(err).Err()
		}
		if len(inner) > 0 && !metricuse.IsSearch(label, inner) {
			s.cfg.MetricUses.Note(v.key, inner)
		}
		q, err := v.data.ChunkQuerier(v.key, mint, maxt)
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("tenant %s: %v", v.key.Tenant, err))
			continue
		}
		q = account.Querier(q)
		if err := errors.Join(f(v, q, inner), q.Close()); err != nil {
			return nil, budget.StatusError(ctx, "read tenant "+v.key.Tenant, err)
		}
	}
	return warnings, nil
}

// checkWarnings returns an error if there are warnings and the caller has disabled partial
// responses.
func checkWarnings(warnings []string, disabled bool, strategy storepb.PartialResponseStrategy) error {
	if len(warnings) > 0 && abortsOnWarning(disabled, strategy) {
		return status.Error(codes.Aborted, warnings[0])
	}
	return nil
}

// LabelNames returns the label names of all matching series, including external and renamed labels.
func (s *Server) LabelNames(ctx context.Context, req *storepb.LabelNamesRequest) (*storepb.LabelNamesResponse, error) {
	names := stringSet{limit: req.Limit}
	account := s.openAccount(ctx)
	defer account.Close()
	warnings, err := s.forEachTenant(ctx, "", req.Start, req.End, req.Matchers, func(v tenantView, q storage.ChunkQuerier, inner []*labels.Matcher) error {
		as := exported.NamesOf(v.external)
		stored, err := storedNames(ctx, q, as.Split(inner, ""))
		if err != nil || len(stored) == 0 {
			return err
		}
		found, err := as.List(stored, func(with ...string) (bool, error) {
			some, err := storedNames(ctx, q, as.Split(inner, ""), exported.Having(with...)...)
			return len(some) > 0, err
		})
		if err != nil {
			return err
		}
		if err := account.Charge(budget.StringsCost(found)); err != nil {
			return err
		}
		v.external.Range(func(l labels.Label) { found = append(found, l.Name) })
		names.add(slices.DeleteFunc(found, func(name string) bool {
			return slices.Contains(req.WithoutReplicaLabels, name)
		})...)
		return nil
	})
	if err == nil {
		err = checkWarnings(warnings, req.PartialResponseDisabled, req.PartialResponseStrategy)
	}
	if err != nil {
		return nil, err
	}
	return &storepb.LabelNamesResponse{Names: names.list(), Warnings: warnings}, nil
}

// storedNames returns the stored label names of the series that match at least one of the matcher
// lists in parts, and all of the additional matchers.
func storedNames(ctx context.Context, q storage.ChunkQuerier, parts []exported.Part, more ...*labels.Matcher) ([]string, error) {
	var out []string
	for _, p := range parts {
		names, _, err := q.LabelNames(ctx, &storage.LabelHints{}, slices.Concat(p.Matchers, more)...)
		if err != nil {
			return nil, err
		}
		out = append(out, names...)
	}
	return out, nil
}

// LabelValues returns the values of a label, which may be an external or renamed label, across all
// matching series.
func (s *Server) LabelValues(ctx context.Context, req *storepb.LabelValuesRequest) (*storepb.LabelValuesResponse, error) {
	if req.Label == "" {
		return nil, status.Error(codes.InvalidArgument, "label name parameter cannot be empty")
	}
	if slices.Contains(req.WithoutReplicaLabels, req.Label) {
		return &storepb.LabelValuesResponse{}, nil
	}
	values := stringSet{limit: req.Limit}
	account := s.openAccount(ctx)
	defer account.Close()
	warnings, err := s.forEachTenant(ctx, req.Label, req.Start, req.End, req.Matchers, func(v tenantView, q storage.ChunkQuerier, inner []*labels.Matcher) error {
		as := exported.NamesOf(v.external)
		if v.external.Has(req.Label) {
			found, err := anySeries(ctx, q, req, as.Split(inner, ""))
			if found {
				values.add(v.external.Get(req.Label))
			}
			return err
		}
		for _, part := range as.Split(inner, req.Label) {
			found, _, err := q.LabelValues(ctx, part.Label, &storage.LabelHints{}, part.Matchers...)
			if err != nil {
				return err
			}
			if err := account.Charge(budget.StringsCost(found)); err != nil {
				return err
			}
			values.add(found...)
		}
		return nil
	})
	if err == nil {
		err = checkWarnings(warnings, req.PartialResponseDisabled, req.PartialResponseStrategy)
	}
	if err != nil {
		return nil, err
	}
	return &storepb.LabelValuesResponse{Values: values.list(), Warnings: warnings}, nil
}

// anySeries reports whether any series matches. If there are no matchers, the tenant counts as
// matching.
func anySeries(ctx context.Context, q storage.ChunkQuerier, req *storepb.LabelValuesRequest, parts []exported.Part) (bool, error) {
	for _, p := range parts {
		if len(p.Matchers) == 0 {
			return true, nil
		}
		set := q.Select(ctx, false, &storage.SelectHints{Start: req.Start, End: req.End, Limit: 1, Func: "series"}, p.Matchers...)
		if set.Next() {
			return true, nil
		}
		if err := set.Err(); err != nil {
			return false, err
		}
	}
	return false, nil
}
