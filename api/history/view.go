package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ring"
)

// view holds the blocks that a gateway has loaded, and the times for which it returns their samples. Its
// --min-time and --max-time truncate responses, but not the list of blocks.
type view struct {
	*endpoint
	blocks     map[ulid.ULID]bool
	period     ring.Period
	connection int64
}

// timeRange is the time range that a gateway's Info service has reported. The ranges of single tenants
// are not used, because Thanos shortens them if a block lies within another.
type timeRange struct {
	ring.Period
	at         time.Time
	connection int64 // a gateway may restart with other flags
}

// maxRangeAge limits the use of a timeRange, because a proxy can hide a gateway's restart.
const maxRangeAge = time.Minute

// errNotGateway is returned for an address that serves another Thanos component. Other components
// ignore the block matchers that separate the tenants, or do not read the bucket.
var errNotGateway = errors.New("not a Store Gateway")

var errNotLoaded = errors.New("it has not loaded the bucket yet")

// fetchRange calls the Info service, which makes the gateway sort all its blocks.
func (e *endpoint) fetchRange(ctx context.Context) (ring.Period, error) {
	r := &timeRange{at: time.Now(), connection: e.connections.Load()}
	info, err := infopb.NewInfoClient(e.conn).Info(ctx, &infopb.InfoRequest{})
	switch {
	case err != nil:
		return r.Period, err
	case info.GetComponentType() != "store":
		return r.Period, fmt.Errorf("%w: the address serves a component of type %q; give the --grpc-address of `thanos store`", errNotGateway, info.GetComponentType())
	case info.GetStore() == nil:
		return r.Period, errNotLoaded
	}
	r.Begin, r.End = info.GetStore().GetMinTime(), info.GetStore().GetMaxTime()
	e.served.Store(r)
	return r.Period, nil
}

// rangeFor returns times that the gateway serves now. It asks the gateway only if its last response does
// not prove that they include the wanted period.
func (e *endpoint) rangeFor(ctx context.Context, wanted ring.Period) (ring.Period, error) {
	if r := e.served.Load(); r != nil && r.connection == e.connections.Load() {
		age := time.Since(r.at) // a relative --min-time advances
		if age < maxRangeAge && r.Begin <= wanted.Begin-age.Milliseconds() && wanted.End <= r.End {
			return wanted, nil
		}
	}
	return e.fetchRange(ctx)
}

// mayHave reports whether a gateway may have blocks of a period, without a request.
func (c *Client) mayHave(p ring.Period) bool {
	return slices.ContainsFunc(c.shards, func(shard []*endpoint) bool {
		return !slices.ContainsFunc(shard, func(e *endpoint) bool { r := e.served.Load(); return r != nil && !r.Touches(p) })
	})
}

// probe is a request for a gateway's view.
type probe struct {
	// span is the time range of the blocks to list, and wanted the part of it that will be read.
	span, wanted ring.Period
	// selectors select blocks by their external labels. A block must match one of them.
	selectors [][]*storepb.LabelMatcher
}

// look returns a gateway's view. The response to a request for an unused label lists the blocks in a hint,
// and needs no access to the bucket. Series returns no such hint.
func (p probe) look(ctx context.Context, e *endpoint) (view, error) {
	v := view{endpoint: e, blocks: map[ulid.ULID]bool{}}
	add := func(n field.Number, _ uint64, text []byte) error {
		if n != hintBlockID {
			return nil
		}
		id, err := ulid.ParseStrict(string(text))
		v.blocks[id] = true
		return err
	}
	err := e.call(ctx, methodBlocks, func(ctx context.Context, received func(int)) (err error) {
		for _, ms := range p.selectors {
			resp, err := e.store.LabelValues(ctx, &storepb.LabelValuesRequest{
				Label: "__muster_unused__", Start: p.span.Begin, End: p.span.End, Hints: blockHints("LabelValuesRequestHints", ms...),
				PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT,
			})
			if err != nil {
				return err
			}
			received(resp.SizeVT())
			if err := field.Each(resp.GetHints().GetValue(), func(n field.Number, _ uint64, block []byte) error {
				if n != hintQueriedBlocks {
					return nil
				}
				return field.Each(block, add)
			}); err != nil {
				return err
			}
		}
		v.connection = e.connections.Load()
		v.period, err = e.rangeFor(ctx, p.wanted)
		return err
	})
	return v, err
}

// serving returns the indexes of the views from which to read a block, and whether together they serve
// the whole period.
func serving(views []view, n need) (from []int, whole bool) {
	for i, v := range views {
		if !v.blocks[n.ID] || !v.period.Touches(n.period) {
			continue
		}
		from = append(from, i)
		if v.period.Begin <= n.period.Begin && n.period.End <= v.period.End {
			return []int{i}, true
		}
	}
	next := n.period.Begin
	for range from {
		for _, i := range from {
			if p := views[i].period; p.Begin <= next {
				next = max(next, min(p.End, n.period.End)+1)
			}
		}
	}
	return from, next > n.period.End
}
