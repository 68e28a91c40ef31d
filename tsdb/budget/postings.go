package budget

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

const (
	// valueCost is the memory in bytes that a matcher needs for a value of its label that it scans and selects.
	valueCost = 144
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

// charge assumes that a matcher selects all values. Otherwise a refusal would tell a token that is bound to labels
// whether its pattern matches the values of hidden series.
func (q *chargedQuerier) charge(ctx context.Context, ms []*labels.Matcher) error {
	if len(ms) <= freeScans {
		return nil
	}
	scanning := slices.DeleteFunc(slices.Clone(ms), isLookup)
	if len(scanning) <= freeScans {
		return nil
	}
	values := map[string]int{}
	var costs []int64
	for _, m := range scanning {
		if _, ok := values[m.Name]; !ok {
			all, _, err := q.ChunkQuerier.LabelValues(ctx, m.Name, nil)
			if err != nil {
				return err
			}
			values[m.Name] = len(all)
		}
		costs = append(costs, int64(values[m.Name])*valueCost)
	}
	slices.Sort(costs)
	for _, cost := range costs[:len(costs)-freeScans] {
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
