package budget

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Memory in bytes that a matcher needs when it scans its label's values: per scanned value, and per
// selected value.
const (
	scannedValueCost  = 16
	selectedValueCost = 128
	// freeScans is the number of matchers that may scan all values of a label in one index lookup without
	// reserving memory. Up to this number, the scans need less memory than the series that have those
	// values, and measuring them would slow down every query.
	freeScans = 3
)

// Querier wraps q so that index lookups are charged to the account before they run. The result is
// not safe for concurrent use.
func (a *Account) Querier(q storage.ChunkQuerier) storage.ChunkQuerier {
	return &chargedQuerier{ChunkQuerier: q, account: a}
}

// ChargeLookup charges an index lookup in q, as Querier does.
func (a *Account) ChargeLookup(ctx context.Context, q storage.ChunkQuerier, ms []*labels.Matcher) error {
	return (&chargedQuerier{ChunkQuerier: q, account: a}).charge(ctx, ms)
}

type chargedQuerier struct {
	storage.ChunkQuerier
	account *Account
	charged int64 // bytes charged for index lookups, which Close refunds
}

func (q *chargedQuerier) Close() error {
	q.account.Refund(q.charged)
	q.charged = 0
	return q.ChunkQuerier.Close()
}

func (q *chargedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if err := q.charge(ctx, ms); err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}

func (q *chargedQuerier) LabelNames(ctx context.Context, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	if err := q.charge(ctx, ms); err != nil {
		return nil, nil, err
	}
	return q.ChunkQuerier.LabelNames(ctx, hints, ms...)
}

func (q *chargedQuerier) LabelValues(ctx context.Context, name string, hints *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	if err := q.charge(ctx, ms); err != nil {
		return nil, nil, err
	}
	return q.ChunkQuerier.LabelValues(ctx, name, hints, ms...)
}

func (q *chargedQuerier) charge(ctx context.Context, ms []*labels.Matcher) error {
	if len(ms) <= freeScans {
		return nil
	}
	scanning := slices.DeleteFunc(slices.Clone(ms), isLookup)
	if len(scanning) <= freeScans {
		return nil
	}
	values := map[string][]string{}
	for _, m := range scanning {
		if _, ok := values[m.Name]; !ok {
			var err error
			if values[m.Name], _, err = q.ChunkQuerier.LabelValues(ctx, m.Name, nil); err != nil {
				return err
			}
		}
		// The index collects the matching values or, if the matcher accepts the empty string, the
		// non-matching values.
		cost, inverted := int64(len(values[m.Name]))*scannedValueCost, m.Matches("")
		for _, v := range values[m.Name] {
			if err := ctx.Err(); err != nil {
				return err
			}
			if m.Matches(v) != inverted {
				cost += selectedValueCost
			}
		}
		if err := q.account.Charge(cost); err != nil {
			return err
		}
		q.charged += cost
	}
	return nil
}

// isLookup reports whether the index finds a matcher's series without a scan of all values.
func isLookup(m *labels.Matcher) bool {
	if m.Type == labels.MatchEqual || m.Type == labels.MatchNotEqual {
		return m.Value != ""
	}
	set := m.SetMatches()
	return m.Value == ".*" || len(set) > 0 && !slices.Contains(set, "")
}
