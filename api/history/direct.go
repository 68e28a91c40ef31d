package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/reader"
)

const (
	// parallelBlocks is the number of blocks that one read works on at once.
	parallelBlocks = 16
	// damageMemory is how long the status shows a damaged block after the last query that failed on it.
	damageMemory = time.Hour

	// DamageAdvice is the next step if a block is damaged.
	DamageAdvice = "restore the block's files in the bucket, or delete the block"
	// EnableAdvice names the two ways to make queries read the bucket.
	EnableAdvice = "--store-gateway.address or `muster settings set history=read`"
)

// direct reads blocks from the bucket without a Store Gateway.
type direct struct {
	watchdog

	mu      sync.Mutex
	damaged map[ulid.ULID]damage
}

// damage is the latest failure of a block.
type damage struct {
	tenant string
	err    error
	at     time.Time
}

func newDirect(cfg Config) *direct {
	return &direct{watchdog: watchdog{cfg: cfg, isDown: func() bool { return false }}, damaged: map[ulid.ULID]damage{}}
}

// read is Client.read for the bucket. If an object is missing, a compaction may have replaced its block, so the
// read starts again once with a new catalogue.
func (d *direct) read(ctx context.Context, sel Selection, send func(context.Context, request) error) error {
	p := sel.Plan
	results, err := d.readBlocks(ctx, sel, send)
	if err == nil && slices.ContainsFunc(results, func(err error) bool { return errors.Is(err, reader.ErrMissing) }) {
		d.planAgain(ctx, p, results)
		results, err = d.readBlocks(ctx, sel, send)
	}
	if err != nil {
		return err
	}
	for i, n := range p.needs {
		failure := results[i]
		if errors.Is(failure, reader.ErrDamaged) || bucket.IsArchived(failure) {
			d.noteDamage(n, failure)
			failure = fmt.Errorf("%w; %s", failure, DamageAdvice)
		}
		switch {
		case failure == nil || n.salvage:
		case p.isOnMembers(n):
			p.OnMembers = append(p.OnMembers, n.period)
		default:
			err = cmp.Or(err, failure)
		}
	}
	return err
}

// planAgain replaces a plan with the plan of the latest catalogue, without the blocks that have been read.
func (d *direct) planAgain(ctx context.Context, p *Plan, results []error) {
	done := map[ulid.ULID]ring.Period{}
	for i, n := range p.needs {
		if results[i] == nil {
			done[n.ID] = n.period
		}
	}
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	_, _ = d.cfg.Catalogue.Refresh(ctx) // without a new catalogue, the block fails again
	*p = *p.again()
	p.needs = slices.DeleteFunc(p.needs, func(n need) bool {
		period, read := done[n.ID]
		return read && period == n.period
	})
}

// readBlocks returns the error of each block in the plan, or an error that ends the query. A failed block does not
// stop the others, so that a partial result has their samples.
func (d *direct) readBlocks(ctx context.Context, sel Selection, send func(context.Context, request) error) ([]error, error) {
	results := make([]error, len(sel.needs))
	if err := sel.Failures.noteBucket(nil); err != nil {
		return slices.Repeat([]error{err}, len(results)), nil
	}
	err := d.watched(ctx, false, func(ctx context.Context, received func(int)) error {
		progress := func(fetched bool) {
			received(0)
			if fetched {
				d.noteResponse()
			}
		}
		reads, inner := errgroup.WithContext(ctx)
		reads.SetLimit(parallelBlocks)
		for i, n := range sel.needs {
			reads.Go(func() error {
				results[i] = d.request(sel, n, progress).sendDirect(inner, send)
				required := !n.salvage && !sel.isOnMembers(n)
				if required && errors.Is(results[i], reader.ErrFull) || errors.As(results[i], new(abortError)) {
					return abortError{results[i]}
				}
				return nil
			})
		}
		return cmp.Or(reads.Wait(), ctx.Err())
	})
	if ctx.Err() != nil || errors.As(err, new(abortError)) {
		return nil, cmp.Or(ctx.Err(), err)
	}
	for i := range results {
		if err != nil && errors.Is(results[i], context.Canceled) {
			results[i] = sel.Failures.noteBucket(fmt.Errorf("the bucket sent %w", err))
		}
	}
	return results, nil
}

func (d *direct) request(sel Selection, n need, progress func(fetched bool)) request {
	r := request{Selection: sel, period: n.period, hides: sel.hides(n.Block), form: n.Form}
	r.Deleted = r.Deleted.Overlapping(n.MinTime, n.MaxTime)
	r.direct = &blockRead{d.cfg.Cache, reader.Query{
		Block: n.Block, Period: n.period, Omit: sel.Tenant.added(), Progress: progress,
		Charge: func(bytes int64) error { return abortOn(sel.Charge(bytes)) },
	}}
	return r
}

// noteBucket records that the bucket hangs, unless err is nil. It returns the first such error.
func (f *Failures) noteBucket(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bucket = cmp.Or(f.bucket, err)
	return f.bucket
}

func (d *direct) noteDamage(n need, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.damaged[n.ID]; !known {
		d.cfg.Log.Error("damaged block in the bucket", "tenant", n.Tenant, "block", n.ID.String(), "err", err)
	}
	d.damaged[n.ID] = damage{n.Tenant, err, time.Now()}
}

// DirectStatus describes a node's own reads of the bucket.
type DirectStatus struct {
	CacheBytes, CacheLimitBytes int64
	// Damage has an error for each live block that a query has found damaged in the last hour.
	Damage []error
}

// DirectStatus returns the status of a client without gateways.
func (c *Client) DirectStatus() DirectStatus {
	d, listed := c.direct, c.catalogue.Latest()
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.damaged, func(id ulid.ULID, last damage) bool {
		b := listed.Find(last.tenant, id)
		return b == nil || !b.IsLive() || time.Since(last.at) > damageMemory
	})
	out := DirectStatus{CacheBytes: d.cfg.Cache.Bytes(), CacheLimitBytes: d.cfg.Cache.Limit()}
	for _, id := range slices.SortedFunc(maps.Keys(d.damaged), ulid.ULID.Compare) {
		out.Damage = append(out.Damage, d.damaged[id].err)
	}
	return out
}

// Damaged returns the errors of the blocks in which queries have recently found damage.
func (c *Client) Damaged() map[ulid.ULID]error {
	out := map[ulid.ULID]error{}
	if c.direct == nil {
		return out
	}
	c.direct.mu.Lock()
	defer c.direct.mu.Unlock()
	for id, last := range c.direct.damaged {
		// A listing sees for itself whether an object is missing.
		if errors.Is(last.err, reader.ErrDamaged) && !errors.Is(last.err, reader.ErrMissing) && time.Since(last.at) <= damageMemory {
			out[id] = last.err
		}
	}
	return out
}
