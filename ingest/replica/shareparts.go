package replica

import (
	"context"
	"errors"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// shareParts holds a share split into samples, exemplars and metadata, because each kind is stored
// differently. Most shares contain only samples of unmoved slots, and go to the storage without
// being split.
type shareParts struct{ samples, exemplars, families sharePart }

// sharePart holds one kind of a share's data: samples, exemplars or metadata.
type sharePart struct {
	frames  *pool.Buffer // the encoded data; nil if the share has none of this kind
	indexes []int        // index of each item in the original share
}

func (p *sharePart) add(frame []byte, from, n, room int) {
	if p.frames == nil {
		p.frames = pool.Get(room)
	}
	p.frames.B = append(p.frames.B, frame...)
	for i := range n {
		p.indexes = append(p.indexes, from+i)
	}
}

func (p *shareParts) release() {
	for _, one := range []*sharePart{&p.samples, &p.exemplars, &p.families} {
		if one.frames != nil {
			one.frames.Release()
		}
	}
}

// splitShare splits a share into samples, exemplars and metadata. It leaves out the series that
// were routed with an outdated slot table, and sets their outcomes to STALE_SERIES.
func splitShare(s *peerpb.Share, h view.Holding, out []peerpb.Outcome) (p shareParts) {
	tenant := ring.TenantHash(s.Tenant)
	every := h.HoldsAllSlots(s.Seen)
	r := wire.NewReader(s.Frames)
	for at := 0; r.Next(); at += r.Samples() {
		if !every && !h.Admits(ring.KeyOf(tenant, r.Hash()).Slot(h.Table.Slots()), s.Seen) {
			for i := range r.Samples() {
				out[at+i] = peerpb.Outcome_STALE_SERIES
			}
			continue
		}
		to := &p.samples
		switch r.Kind() {
		case wire.Exemplars:
			to = &p.exemplars
		case wire.Descriptors:
			to = &p.families
		}
		to.add(r.Frame(), at, r.Samples(), len(s.Frames))
	}
	return p
}

// storeParts stores the series of a share whose routing is still valid. Samples are stored first,
// because an exemplar needs an existing series. A failure to store exemplars or metadata does not
// fail the samples.
func (rep *Replica) storeParts(ctx context.Context, s *peerpb.Share, h view.Holding, out []peerpb.Outcome) (opening uint64, born int, err error) {
	p := splitShare(s, h, out)
	defer p.release()
	if p.samples.frames != nil {
		err = storePart(&p.samples, out, func(r *wire.Reader, some []peerpb.Outcome) (err error) {
			opening, born, err = rep.cfg.Storage.Append(ctx, s.Tenant, s.Incarnation, r, s.Repeat, s.Replicated, some)
			return err
		})
		if err != nil {
			return opening, born, err
		}
	}
	var failed error
	if p.exemplars.frames != nil {
		failed = storePart(&p.exemplars, out, func(r *wire.Reader, some []peerpb.Outcome) error {
			return rep.cfg.Storage.AppendExemplars(ctx, s.Tenant, s.Incarnation, r, some)
		})
	}
	if p.families.frames != nil {
		failed = errors.Join(failed, storePart(&p.families, out, func(r *wire.Reader, some []peerpb.Outcome) error {
			return rep.appendMetadata(ctx, s, r, some)
		}))
	}
	if p.samples.frames == nil {
		return opening, born, failed
	}
	return opening, born, nil
}

// storePart stores either the samples, the exemplars or the metadata of a share, and copies their
// outcomes to the matching positions in the outcomes of the whole share.
func storePart(p *sharePart, out []peerpb.Outcome, store func(*wire.Reader, []peerpb.Outcome) error) error {
	some := outcomesOf(len(p.indexes))
	defer putOutcomes(some)
	err := store(wire.NewReader(p.frames.B), *some)
	for k, at := range p.indexes {
		out[at] = (*some)[k]
	}
	return err
}

// appendMetadata stores metric metadata. Malformed entries are refused permanently.
func (rep *Replica) appendMetadata(ctx context.Context, s *peerpb.Share, r *wire.Reader, some []peerpb.Outcome) error {
	var all []Metadata
	for k := 0; r.Next(); k++ {
		some[k] = peerpb.Outcome_STORED
		m, ok := r.Metadata()
		if !ok {
			some[k] = peerpb.Outcome_BAD_LABELS
			continue
		}
		all = append(all, Metadata{Family: string(m.Family), Type: m.TypeName(), Help: string(m.Help), Unit: string(m.Unit)})
	}
	err := rep.cfg.Storage.AppendMetadata(ctx, s.Tenant, s.Incarnation, all)
	if err != nil {
		for k := range some {
			some[k] = peerpb.Outcome_FAILED
		}
	}
	return err
}
