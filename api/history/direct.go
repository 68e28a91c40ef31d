package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/reader"
)

const (
	// parallelBlocks is the number of blocks that one read works on at once.
	parallelBlocks = 16

	// DamageAdvice is the next step if a block stays unreadable.
	DamageAdvice = "restore the block's files in the bucket or the access to them, and delete the block only if its files are corrupt and have no backup"
	// EnableAdvice names the two ways to make queries read the bucket.
	EnableAdvice = "--store-gateway.address or `muster settings set history=read`"
)

// direct reads blocks from the bucket without a Store Gateway.
type direct struct{ watchdog }

func newDirect(cfg Config) *direct {
	return &direct{watchdog: watchdog{cfg: cfg, isDown: func() bool { return false }}}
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
		if reader.IsBucketFault(failure) {
			d.cfg.Rechecks.NoteQuery(failure)
		}
		if errors.Is(failure, reader.ErrDamaged) {
			failure = fmt.Errorf("the bucket has sent a wrong response, or %w; `muster cluster status` reports lasting damage within five minutes", failure)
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
			d.cfg.Rechecks.NoteQuery(results[i])
			results[i] = sel.Failures.noteBucket(fmt.Errorf("the bucket sent %w", err))
		}
	}
	return results, nil
}

func (d *direct) request(sel Selection, n need, progress func(fetched bool)) request {
	r := request{Selection: sel, period: n.period, hides: sel.hides(n.Block), form: n.Form}
	r.Deleted = r.deletionsIn(n.MinTime, n.MaxTime)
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

// DirectStatus describes a node's own reads of the bucket.
type DirectStatus struct {
	CacheBytes, CacheLimitBytes int64
	// Damage is the result of recheck.Checker.Unreadable.
	Damage []error
}

// DirectStatus returns the status of a client without gateways.
func (c *Client) DirectStatus() DirectStatus {
	cfg := &c.direct.cfg
	return DirectStatus{CacheBytes: cfg.Cache.Bytes(), CacheLimitBytes: cfg.Cache.Limit(), Damage: cfg.Rechecks.Unreadable()}
}
