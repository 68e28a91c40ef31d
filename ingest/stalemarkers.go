package ingest

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	promvalue "github.com/prometheus/prometheus/model/value"

	"github.com/muster-metrics/muster/ingest/ha"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/wire"
)

// SeriesEnd is a series and the time at which it ends, in Unix milliseconds.
type SeriesEnd struct {
	Labels labels.Labels
	At     int64
}

// EndSeries writes stale markers to a quorum for series that were stored with an HA replica label,
// which deduplication removes from now on. The markers count neither against rate limits nor as
// samples of any sender.
func (i *Ingester) EndSeries(ctx context.Context, tenant string, ends []SeriesEnd) error {
	v := i.fence.WriteView()
	if v == nil || !v.Knows(tenant) {
		return ErrNoTenant
	}
	t, _ := v.Tenant(tenant)
	b := newBatch(0, nil)
	defer b.release()
	grouping := ha.Grouping(t, v.Now(i.cfg.Now()))
	layout := wire.NewLayout(wire.Limits{}, b.wire)
	var err error
	for _, e := range ends {
		if grouping != nil && grouping.Accept(grouping.SenderOf(e.Labels)) {
			err = errors.Join(err, layout.Float(e.Labels, 0, e.At, math.Float64frombits(promvalue.StaleNaN)))
		}
	}
	b.frames.B = b.wire.Frames
	if err != nil {
		return err
	}
	r := i.writer.Write(ctx, quorum.Request{ID: tenant, Tenant: t, View: v, Batch: b.wire, Frames: b.frames, MayBeStored: true})
	if r.Deferred > 0 {
		return fmt.Errorf("%d of %d stale markers did not reach a quorum of replicas", r.Deferred, len(ends))
	}
	return nil
}
