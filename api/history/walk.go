package history

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
)

// WalkSeries calls visit with the labels of each selected series, without keeping them in memory. The
// calls are in any order, may be concurrent, and may repeat a series. The matchers select as those of a
// deletion do, so they see the ignored external labels, although visit does not.
func (c *Client) WalkSeries(ctx context.Context, s Selection, visit func(labels.Labels) error) error {
	return c.read(ctx, s, methodSeries, func(ctx context.Context, r request) error {
		return r.eachSeries(ctx, nil, true, func(ls labels.Labels, _ []Chunk) error { return visit(ls) })
	})
}
