package read

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/fold"
)

// A FoldCall is the querying node's side of a fold on another member.
type FoldCall struct {
	Selection *peerpb.SelectRequest
	// Table has the plan, and receives the member's results.
	Table *fold.Table
	// CounterFunction makes the member refuse deltas, unless it is "".
	CounterFunction string
	// Memory is charged for the digests and their verdicts.
	Memory *budget.Account
	// Judge gets the member's digests, and waits for the verdicts and for the fingerprints of the series that differ.
	Judge func(Digests) (verdicts []byte, known FingerprintSet, _ error)
}

// Fold runs a fold on another member, and passes the series that differ to handle, as SelectSeries does. An error for which
// IsRefusal is true does not count as the member's failure.
func (m *Client) Fold(ctx context.Context, node string, c FoldCall, handle func(*EncodedResponse) error) error {
	first := &peerpb.FoldRequest{Selection: c.Selection, Plan: planMessage(&c.Table.Plan, c.CounterFunction)}
	var digests Digests
	return converse(ctx, m, node, peerpb.Read_Fold_FullMethodName, first, func(resp *peerpb.FoldResponse) (reply any, err error) {
		if len(resp.Selected) > 0 {
			return nil, handle((*EncodedResponse)(&resp.Selected))
		}
		if resp.DigestBytes == nil {
			return nil, refusal(c.merge(resp.Rows))
		}
		size := int(resp.GetDigestBytes())
		if digests == nil {
			if err := c.Memory.Charge(int64(size + size/4)); err != nil { // with the verdicts and the count of groups
				return nil, refusal(err)
			}
			digests = make(Digests, 0, size)
		}
		digests = append(digests, resp.Digests...)
		if len(digests) < size {
			return nil, nil
		}
		if err := digests.check(); err != nil {
			return nil, err
		}
		second := &peerpb.FoldRequest{}
		second.Verdicts, second.Known, err = c.Judge(digests)
		return second, err
	})
}

func (c FoldCall) merge(rows []*peerpb.FoldRow) error {
	for _, row := range rows {
		ls, err := LabelsOf(row.Labels)
		if err != nil {
			return err
		}
		if err := c.Table.Merge(ls, row.Cells); err != nil {
			return err
		}
	}
	return nil
}

func planMessage(p *fold.Plan, counterFunction string) *peerpb.FoldPlan {
	return &peerpb.FoldPlan{
		Function: p.Function, Aggregation: parser.ItemTypeStr[p.Aggregation], Grouping: p.Grouping, Without: p.Without, K: uint32(p.K),
		First: p.First, Interval: p.Interval, Length: p.Length, Steps: uint32(p.Steps), CounterFunction: counterFunction,
	}
}

func planOf(m *peerpb.FoldPlan) (fold.Plan, error) {
	p := fold.Plan{
		Function: m.GetFunction(), Aggregation: fold.AggregationNamed(m.GetAggregation()), Grouping: m.GetGrouping(), Without: m.GetWithout(), K: int(m.GetK()),
		First: m.GetFirst(), Interval: m.GetInterval(), Length: m.GetLength(), Steps: int(m.GetSteps()),
	}
	isKnown := (p.Function == "" || fold.IsFunction(p.Function)) && (p.Aggregation != 0 || m.GetAggregation() == "")
	if !isKnown || p.Interval < 1 || p.Length < 1 || p.Steps < 1 || p.Steps > fold.MaxSteps {
		return p, errors.New("this release does not support the plan")
	}
	return p, nil
}
