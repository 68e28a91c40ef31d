package deleted

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Querier returns a querier without the deleted samples. q must cover [mint, maxt]. Records of other times
// apply too; see ForTimes.
func (s Set) Querier(q storage.ChunkQuerier, mint, maxt int64) storage.ChunkQuerier {
	if len(s) == 0 {
		return q
	}
	return querier{q, s, mint, maxt}
}

// Bypass returns the querier that q wraps if no deletion applies to the matchers, and otherwise q.
func Bypass(q storage.ChunkQuerier, ms []*labels.Matcher) storage.ChunkQuerier {
	if hiding, ok := q.(querier); ok && len(hiding.deleted.For(ms)) == 0 {
		return hiding.ChunkQuerier
	}
	return q
}

type querier struct {
	storage.ChunkQuerier
	deleted    Set
	mint, maxt int64
}

func (q querier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	records := q.deleted.For(ms)
	if len(records) == 0 {
		return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
	}
	h := *cmp.Or(hints, &storage.SelectHints{Start: q.mint, End: q.maxt})
	h.Limit = 0
	if h.Func == "series" { // only the chunks show whether a series has samples left
		h.Func, h.DisableTrimming = "", true
	}
	return &seriesSet{ChunkSeriesSet: q.ChunkQuerier.Select(ctx, sorted, &h, ms...), deleted: records, mint: h.Start, maxt: h.End}
}

func (q querier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.labels(ctx, "", hints, ms, q.ChunkQuerier.LabelNames)
}

func (q querier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.labels(ctx, name, hints, ms, func(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
		return q.ChunkQuerier.LabelValues(ctx, name, hints, ms...)
	})
}

type lookup func(context.Context, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error)

// maxSingleChecks is the number of label values up to which one select for each is faster than a scan.
const maxSingleChecks = 16

// labels lists the values of a label, or the label names if name is "". It keeps a string of a deleted series
// only if a visible series has it. The strings of expired series stay until they are erased.
func (q querier) labels(ctx context.Context, name string, hints *storage.LabelHints, ms []*labels.Matcher, list lookup) ([]string, annotations.Annotations, error) {
	deletions := q.deleted.WithoutExpiries()
	if len(deletions) == 0 {
		return list(ctx, hints, ms...)
	}
	found, warnings, err := list(ctx, nil, slices.Clone(ms)...)
	doubted := map[string]bool{}
	for _, r := range deletions.For(ms) {
		var more []string
		if err == nil {
			more, _, err = list(ctx, nil, slices.Concat(ms, r.Matchers)...)
		}
		for _, s := range more {
			doubted[s] = true
		}
	}
	// scan clears the doubt about the strings of the visible series that match m, until done returns true.
	scan := func(m *labels.Matcher, done func() bool) {
		if err != nil || done() {
			return
		}
		set := q.Select(ctx, false, &storage.SelectHints{Start: q.mint, End: q.maxt, Func: "series"}, append(slices.Clone(ms), m)...)
		for !done() && ctx.Err() == nil && set.Next() {
			ls := set.At().Labels()
			if name == "" {
				ls.Range(func(l labels.Label) { delete(doubted, l.Name) })
			} else {
				delete(doubted, ls.Get(name))
			}
		}
		err = cmp.Or(set.Err(), ctx.Err())
	}
	if name != "" && len(doubted) > maxSingleChecks {
		scan(&labels.Matcher{Type: labels.MatchNotEqual, Name: name}, func() bool { return len(doubted) == 0 })
	} else {
		for _, s := range slices.Collect(maps.Keys(doubted)) {
			m := &labels.Matcher{Type: labels.MatchEqual, Name: name, Value: s}
			if name == "" {
				m = &labels.Matcher{Type: labels.MatchNotEqual, Name: s}
			}
			scan(m, func() bool { return !doubted[s] })
		}
	}
	if err != nil {
		return nil, warnings, err
	}
	found = slices.DeleteFunc(slices.Clone(found), func(s string) bool { return doubted[s] })
	if hints != nil && hints.Limit > 0 {
		found = found[:min(len(found), hints.Limit)]
	}
	return found, warnings, nil
}
