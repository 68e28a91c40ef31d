package ingest

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/wire"
)

// ruleWriteBytes is the size at which the results of rules are split into several writes.
const ruleWriteBytes = 512 << 10

// WriteSamples writes the results of rules to a quorum. It bypasses relabelling, HA deduplication and the sample
// rate limit. Exempt samples also bypass the limits on series and labels.
//
// It returns the reasons for permanently refused samples, by index. After an error, some samples may be stored,
// and the caller must retry all of them.
func (i *Ingester) WriteSamples(ctx context.Context, tenant string, incarnation uint64, samples promql.Vector, exempt bool) (refused map[int]error, err error) {
	w := ruleWrite{ingester: i, tenant: tenant, incarnation: incarnation, samples: samples, exempt: exempt, refused: map[int]error{}}
	for w.next < len(samples) {
		if err := w.writePart(ctx); err != nil {
			return nil, err
		}
	}
	return w.refused, nil
}

// ruleWrite is the state of one call of WriteSamples.
type ruleWrite struct {
	ingester    *Ingester
	tenant      string
	incarnation uint64
	samples     promql.Vector
	exempt      bool
	next        int // index of the first sample that has not been written
	refused     map[int]error
}

func (w *ruleWrite) writePart(ctx context.Context) error {
	i := w.ingester
	by, err := w.routingView()
	if err != nil {
		return err
	}
	b := newBatch(0, nil)
	defer b.release()
	accepted, refused, err := w.layOut(by, b.wire)
	b.frames.B = b.wire.Frames
	if err != nil {
		return err
	}
	r := i.writer.Write(ctx, quorum.Request{
		ID: w.tenant, Tenant: by.tenant, View: by.view, Batch: b.wire, Frames: b.frames,
		MayBeStored: true, Exempt: w.exempt, Deferred: i.acceptLate(ctx, b.wire.Oldest),
	})
	if r.Deferred > 0 {
		_, text := r.Answer()
		return errors.New(strings.TrimSpace(text))
	}
	if r.Refused == 0 {
		return nil
	}
	r.EachRefused(func(sample int) { refused = append(refused, accepted[sample]) })
	var reasons []string
	for _, why := range r.Refusals {
		reasons = append(reasons, why.Text)
	}
	reason := fmt.Errorf("results were refused: %s", strings.Join(reasons, "; "))
	for _, index := range refused {
		w.refused[index] = reason
	}
	return nil
}

// routingView returns the current view, or an error unless the tenant may write.
func (w *ruleWrite) routingView() (routingView, error) {
	v := w.ingester.fence.WriteView()
	if v == nil {
		return routingView{}, ErrNoTenant
	}
	if why := v.Refuses(); why != "" {
		return routingView{}, errors.New(why)
	}
	t, known := v.Tenant(w.tenant)
	if !known || t.Incarnation != w.incarnation {
		return routingView{}, ErrNoTenant
	}
	return routingView{v, t}, t.Refuses(w.tenant)
}

// layOut encodes the next samples, and returns the indexes of the valid and of the invalid ones.
func (w *ruleWrite) layOut(by routingView, b *wire.Batch) (accepted, refused []int, err error) {
	all := w.ingester.limits(by.view, w.tenant, by.tenant)
	limits := wire.Limits{MinTime: all.MinTime, LateTime: all.LateTime, MaxTime: all.MaxTime}
	if !w.exempt {
		limits.Names, limits.NameLength, limits.ValueLength = all.Names, all.NameLength, all.ValueLength
	}
	layout := wire.NewLayout(limits, b)
	for ; err == nil && w.next < len(w.samples) && len(b.Frames) < ruleWriteBytes; w.next++ {
		if s := w.samples[w.next]; s.H != nil {
			err = layout.Histogram(s.Metric, 0, s.T, nil, s.H)
		} else {
			err = layout.Float(s.Metric, 0, s.T, s.F)
		}
		if b.Samples > len(accepted) {
			accepted = append(accepted, w.next)
		} else {
			refused = append(refused, w.next)
		}
	}
	return accepted, refused, err
}
