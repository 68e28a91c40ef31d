package store

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/exported"
)

const countsTwiceWarning = "series that were written with an exported_ tenant or replica label have the additional label " + exported.Mark +
	" in the blocks of release 0.5.0, and count twice with a Store Gateway: start the Querier with --query.replica-label=" + exported.Mark

// mayCountTwice reports whether a request selects a series that has exported.Mark in the bucket, and comes
// from a Querier that deduplicates replicas but keeps that label.
func (s *Server) mayCountTwice(ctx context.Context, v tenantView, q storage.ChunkQuerier, req *seriesQuery, inner []*labels.Matcher) (bool, error) {
	st := s.cfg.State()
	if s.cfg.HasMarks == nil || req.skipChunks ||
		!slices.Contains(req.drop, st.Settings().GetReplicaLabel()) || slices.Contains(req.drop, exported.Mark) {
		return false, nil
	}
	names, b := exported.NamesOf(v.external), labels.NewBuilder(labels.EmptyLabels())
	for _, name := range names.Marking() {
		values, _, err := q.LabelValues(ctx, name, &storage.LabelHints{Limit: 1})
		if err != nil {
			return false, err
		}
		if len(values) == 0 {
			continue
		}
		if !s.cfg.HasMarks(v.key, req.mint, req.maxt) {
			return false, nil
		}
		for _, part := range names.Split(inner, "") {
			set := q.Select(ctx, true, &storage.SelectHints{Start: req.mint, End: req.maxt, Func: "series"}, slices.Concat(part.Matchers, exported.Having(name))...)
			for set.Next() {
				b.Reset(set.At().Labels())
				names.RenameExactly(b)
				if b.Get(exported.Mark) != "" {
					return true, nil
				}
			}
			if err := set.Err(); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}
