package ingest

import (
	"context"
	"errors"
	"fmt"
	"sync"

	promrelabel "github.com/prometheus/prometheus/model/relabel"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/ha"
	"github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/ingest/wire"
)

// maxTenantLookups is the number of tenants of one request that are looked up concurrently. A
// lookup may have to create the tenant.
const maxTenantLookups = 16

// tenantPart is the part of a request that belongs to one tenant.
type tenantPart struct {
	*relabel.Part
	routingView
	batch *batch

	// The remaining fields belong to recordWritten.
	isRecorded bool
	salt       uint64
	newMetrics map[uint64][]byte // the metric names without a record, by their hash in the writtenFilter
}

// writeRelabeled relabels a request, splits it by tenant and writes it. Each tenant's part is a
// separate write, subject to that tenant's limits, and the results are combined into one response.
// The home argument is the tenant that sent the request, and the routingView holds that tenant's
// settings.
func (i *Ingester) writeRelabeled(ctx context.Context, home string, by routingView, b *batch, repeat bool) (*account.Result, error) {
	split, err := relabel.New(b.wire, home, relabel.Options{SplitLabel: by.view.SplitLabel, KeepsLabel: by.view.KeepsSplitLabel, Extra: b.extra, Bound: b.bound, Added: b.added})
	if err != nil {
		return nil, err
	}
	parts := make([]*tenantPart, len(split.Parts))
	for k, p := range split.Parts {
		parts[k] = &tenantPart{Part: p, routingView: by}
	}
	i.findTenants(ctx, home, parts[1:])
	if err := growForCopy(b); err != nil {
		return nil, err
	}
	defer releaseParts(parts)
	for _, p := range parts {
		if p.Err == nil && p.Bytes > 0 {
			p.prepare(b)
		}
	}
	core, err := i.admission.Cores.Reserve(ctx, home, 1)
	if err != nil {
		return nil, err
	}
	grow := func(int) (int, error) {
		b.partsGrown += layoutSlack
		if b.partsGrown > i.cfg.MaxDecodedBytes {
			return 0, seriesTooLarge(b)
		}
		return layoutSlack, i.growBatch(b, layoutSlack)
	}
	split.Apply(func(k int) (wire.Limits, []*promrelabel.Config) {
		p := parts[k]
		lim := i.limits(p.view, p.Tenant, p.tenant)
		lim.Bytes = 2*p.Bytes + layoutSlack
		lim.Grow = grow
		lim.Grouping = ha.Confine(lim.Grouping, b.bound)
		if b.isRenamed {
			lim.Starts = withoutFormerStarts(p.view, lim.Starts)
		}
		return lim, p.tenant.Relabel
	})
	core.Release()
	i.createTenants(ctx, parts)
	var running sync.WaitGroup
	for _, p := range parts {
		if p.batch != nil {
			p.finish()
		}
		if p.Err == nil && p.batch != nil && !p.tenant.IsNew() {
			running.Go(func() {
				p.Result, p.Err = i.write(ctx, p.Tenant, p.routingView, p.batch, repeat)
			})
		}
	}
	running.Wait()
	if b.sender.Tenant != "" {
		i.recordWritten(ctx, b.sender, split, parts)
	}
	return i.splitResult(split, parts, b, by.view.SplitLabel != ""), nil
}

// prepare creates the batches that Split.Apply fills with the series of a request.
func (p *tenantPart) prepare(request *batch) {
	p.batch = newBatch(int64(p.Bytes), nil)
	p.batch.bound = request.bound
	p.Batch = p.batch.wire
	p.Batch.Arrival = request.wire.Arrival
	if request.isRenamed {
		p.batch.former = &formerSeries{markers: newBatch(0, nil)}
		p.Markers = p.batch.former.markers.wire
	}
}

// finish takes the results of Split.Apply.
func (p *tenantPart) finish() {
	p.batch.frames.B = p.Batch.Frames
	if former := p.batch.former; former != nil {
		former.markers.frames.B = p.Markers.Frames
		former.successors = p.Successors
	}
}

func releaseParts(parts []*tenantPart) {
	for _, p := range parts {
		if p.batch != nil {
			p.batch.release()
		}
	}
}

// findTenants looks up the tenant of each part of a split request, after checking that the request
// may write to that tenant.
func (i *Ingester) findTenants(ctx context.Context, home string, parts []*tenantPart) {
	var g errgroup.Group
	g.SetLimit(maxTenantLookups)
	for _, p := range parts {
		if p.view.Admit != nil {
			if p.Err = p.view.Admit(ctx, home, p.Tenant); p.Err != nil {
				continue
			}
		}
		g.Go(func() error {
			p.view, p.tenant, p.Err = i.lookupTenant(ctx, p.Tenant)
			return nil
		})
	}
	_ = g.Wait()
}

// growForCopy reserves memory for the relabelled copies of all series. The body has been decoded
// and released, so the copies can reuse its reservation, which is usually enough. A request that
// already holds the largest possible reservation reserves nothing more.
func growForCopy(b *batch) error {
	both := 2 * int64(len(b.wire.Frames))
	if more := min(both, b.memory.Most()) - b.memory.Size(); more > layoutSlack {
		return b.memory.Grow(more)
	}
	return nil
}

// createTenants creates the tenants of a split request that do not exist yet and have series to
// store.
func (i *Ingester) createTenants(ctx context.Context, parts []*tenantPart) {
	var g errgroup.Group
	g.SetLimit(maxTenantLookups)
	for _, p := range parts {
		if p.Err == nil && p.tenant.IsNew() && p.batch != nil && len(p.Batch.Series) > 0 {
			g.Go(func() error {
				p.view, p.tenant, p.Err = i.ensureTenant(ctx, p.Tenant)
				return nil
			})
		}
	}
	_ = g.Wait()
}

// splitResult combines the per-tenant results of a split request. It also records them in the write
// statistics, unless the request must be retried only because HA deduplication is holding back a
// standby sender's samples.
func (i *Ingester) splitResult(split *relabel.Split, parts []*tenantPart, b *batch, splitsByLabel bool) *account.Result {
	home := account.Source{Tenant: parts[0].Tenant, From: b.from, Split: splitsByLabel}
	if parts[0].tenant.IsNew() {
		home.Tenant = ""
	}
	all := account.OnArrival(b.wire, parts[0].tenant.TooOld(b.wire)) // samples refused before relabelling
	early := all.Refusals
	counts := []func(){func() { i.Account.Refuse(home, early) }}
	all.EachRefused = split.EachRefused
	for _, p := range parts {
		all.Dropped.Add(p.Dropped)
		where := ""
		if len(parts) > 1 {
			where = "tenant " + fmt.Sprintf("%.60q", p.Tenant) + ": "
		}
		if p.Result != nil {
			all.Add(where, p.Result)
			counts = append(counts, func() {
				i.Account.Write(account.Source{Tenant: p.Tenant, From: b.from}, p.Result)
				i.Account.Relabeled(p.Tenant, p.Dropped.Samples(), len(p.tenant.Relabel) > 0 && p.Result.Samples+p.Result.Dropped.Samples() > 0)
			})
		} else if p.Err == nil && p.batch != nil {
			r := account.OnArrival(p.Batch, p.tenant.TooOld(p.Batch))
			all.Add(where, r)
			counts = append(counts, func() {
				i.Account.Refuse(account.Source{}, r.Refusals)
				i.Account.Relabeled("", p.Dropped.Samples(), false)
			})
		} else if samples, first := split.Unwritten(p.Part); samples > 0 {
			status := statusOf(p.Err)
			i.reportFailure(p.Tenant, status)
			all.Fail(account.Reason{Text: where + p.Err.Error(), Count: samples, Series: first}, status, retryAfterOf(p.Err))
			if p != parts[0] && !account.Retryable(status) && !errors.Is(p.Err, ErrTenantSuspended) {
				all.Mislabelled += samples
			}
			counts = append(counts, func() { i.Account.RefusedPart(home, samples, status, p.Err.Error()) })
		}
	}
	if !all.OnlyWaits() {
		for _, count := range counts {
			count()
		}
	}
	return all
}
