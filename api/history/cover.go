package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// cover returns the blocks that the views serve for a plan, and the plan's blocks that they do not serve
// completely. A compaction that only the gateways or only the catalogue know replaces blocks with others
// that have the same sources.
func (c *Client) cover(ctx context.Context, p *Plan, views []view) (served, unserved []need) {
	var absent []need
	for _, n := range p.needs {
		if _, whole := serving(views, n); whole {
			served = append(served, n)
		} else {
			absent = append(absent, n)
		}
	}
	if len(absent) == 0 {
		return served, nil
	}
	others := slices.Collect(maps.Values(c.metas(ctx, p, p.candidates(views, absent))))
	slices.SortFunc(others, func(a, b catalogue.Meta) int { return cmp.Or(cmp.Compare(b.Sources, a.Sources), a.ID.Compare(b.ID)) })
	for i, m := range others {
		if p.hides(&m.Block) && m.Owner == 0 && c.isFromOwnedBlocks(ctx, p, m) {
			others[i].Owner = p.Tenant.incarnation
		}
	}
	var replaceable []*catalogue.Block
	for _, n := range absent {
		if slices.ContainsFunc(others, func(m catalogue.Meta) bool { return m.Period().Touches(n.Period()) }) {
			replaceable = append(replaceable, n.Block)
		}
	}
	metas := c.metas(ctx, p, replaceable)
	for _, n := range absent {
		sources := metas[n.ID].SourceIDs
		found, left := p.substitute(views, n, slices.Clone(sources), others)
		served = append(served, found...)
		if len(sources) == 0 || left > 0 {
			unserved = append(unserved, n)
		}
	}
	return served, unserved
}

// isFromOwnedBlocks reports whether all sources of a block are in listed blocks that the tenant owns.
func (c *Client) isFromOwnedBlocks(ctx context.Context, p *Plan, m catalogue.Meta) bool {
	var owned []*catalogue.Block
	listed := p.catalogue.Of(p.Tenant.ID)
	for i := range listed {
		if b := &listed[i]; b.Owner == p.Tenant.incarnation && b.IsLive() && b.Resolution == 0 && b.Period().Touches(m.Period()) {
			owned = append(owned, b)
		}
	}
	left := slices.Clone(m.SourceIDs)
	for _, input := range c.metas(ctx, p, owned) {
		left = slices.DeleteFunc(left, input.Has)
	}
	return len(left) == 0
}

// candidates returns the gateways' blocks that may replace absent blocks.
func (p *Plan) candidates(views []view, absent []need) (found []*catalogue.Block) {
	seen := map[ulid.ULID]bool{}
	for _, v := range views {
		for id := range v.blocks {
			switch b := p.catalogue.Find(p.Tenant.ID, id); {
			case seen[id]:
			case b == nil:
				found = append(found, &catalogue.Block{ID: id, Compacted: true})
			case !b.IsLive() && b.Resolution == 0 && slices.ContainsFunc(absent, func(n need) bool { return n.Period().Touches(b.Period()) }):
				found = append(found, b)
			}
			seen[id] = true
		}
	}
	return found
}

// Limits on the meta.json files that one step of a read requests.
const maxMetas, metaReaders, metaTimeout = 4096, 16, 20 * time.Second

// metas returns the tenant's raw blocks among the given blocks, with their sources. It omits a block whose
// meta.json cannot be read, which therefore proves nothing.
func (c *Client) metas(ctx context.Context, p *Plan, blocks []*catalogue.Block) map[ulid.ULID]catalogue.Meta {
	ctx, cancel := context.WithTimeout(ctx, metaTimeout)
	defer cancel()
	var (
		mu      sync.Mutex
		readers errgroup.Group
		out     = map[ulid.ULID]catalogue.Meta{}
	)
	readers.SetLimit(metaReaders)
	for _, b := range blocks[:min(len(blocks), maxMetas)] {
		readers.Go(func() (err error) {
			m := catalogue.Meta{Block: *b, SourceIDs: []ulid.ULID{b.ID}}
			if b.Compacted {
				m, err = c.catalogue.Meta(ctx, b.ID, p.catalogue.Labels)
			}
			mu.Lock()
			defer mu.Unlock()
			m.Owner = b.Owner
			if err == nil && m.Tenant == p.Tenant.ID && m.Resolution == 0 {
				out[b.ID] = m
			}
			return nil
		})
	}
	_ = readers.Wait()
	return out
}

// substitute returns served blocks that have sources of an absent block, and the number of sources that
// none has. It modifies the sources.
func (p *Plan) substitute(views []view, absent need, sources []ulid.ULID, others []catalogue.Meta) (found []need, left int) {
	for i, m := range others {
		if !m.Period().Touches(absent.Period()) || !slices.ContainsFunc(sources, m.Has) {
			continue
		}
		if period, wanted := coverage.Intersect(absent.period, m.Period()); wanted {
			n := need{Block: &others[i].Block, period: period, salvage: absent.salvage}
			if _, whole := serving(views, n); !whole {
				continue
			}
			if p.hidesAll(n.Block) || p.hides(n.Block) && period.Begin < p.Tenant.NotBefore {
				p.warnHidden(n.Block)
				n.period.Begin = p.Tenant.NotBefore
			}
			if !p.hidesAll(n.Block) && n.period.Begin <= n.period.End {
				found = append(found, n)
			}
		}
		sources = slices.DeleteFunc(sources, m.Has)
	}
	return found, len(sources)
}
