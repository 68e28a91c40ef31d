package history

import (
	"context"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// Unserved is a block that queries need and no gateway serves.
type Unserved struct {
	*catalogue.Block
	// Young is true if the gateways may still load the block. Queries then warn instead of failing.
	Young bool
}

// Audit returns the blocks of some tenants' plans that no gateway serves, with one request to each gateway.
// It fails if the catalogue is not current or no gateway of a shard responds.
func (c *Client) Audit(ctx context.Context, plans ...*Plan) (found []Unserved, _ error) {
	cat, err := c.catalogue.Current("")
	if err != nil || !slices.ContainsFunc(plans, func(p *Plan) bool { return !p.IsEmpty() }) {
		return nil, err
	}
	s := c.newSurvey(plans[0])
	if len(plans) > 1 {
		s.probe = probe{coverage.Always, coverage.Always, [][]*storepb.LabelMatcher{{{Type: storepb.LabelMatcher_NEQ, Name: cat.Labels.Tenant}}}}
	}
	var views []view
	for more := s.moreViews(ctx, nil); len(more) > 0; more = s.moreViews(ctx, views) {
		views = append(views, more...)
	}
	if err := s.failure(); err != nil {
		return nil, err
	}
	unknown := make([]map[ulid.ULID]bool, len(views)) // these blocks may belong to any tenant
	for i, v := range views {
		unknown[i] = maps.Clone(v.blocks)
		for _, b := range cat.Blocks {
			delete(unknown[i], b.ID)
		}
	}
	for _, p := range plans {
		if p.unchecked != nil {
			return nil, p.unchecked
		}
		if !slices.ContainsFunc(p.needs, func(n need) bool { _, whole := serving(views, n); return !whole && !p.isOnMembers(n) }) {
			continue
		}
		own := slices.Clone(views)
		for i, v := range views {
			own[i].blocks = maps.Collect(maps.All(unknown[i]))
			for _, b := range cat.Of(p.Tenant.ID) {
				if v.blocks[b.ID] {
					own[i].blocks[b.ID] = true
				}
			}
		}
		_, unserved := c.cover(ctx, p, own)
		for _, n := range unserved {
			if !p.isOnMembers(n) && !n.salvage {
				found = append(found, Unserved{n.Block, p.isYoung(n)})
			}
		}
	}
	return found, ctx.Err()
}

// Connections returns a number that changes whenever a gateway may have restarted.
func (c *Client) Connections() (n int64) {
	for _, e := range slices.Concat(c.shards...) {
		n += e.connections.Load()
	}
	return n
}
