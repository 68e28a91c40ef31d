package ingest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/ha"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/splitmeta"
)

// batch is a decoded write request together with the memory that it holds.
type batch struct {
	from    string // network address of the request's sender
	wire    *wire.Batch
	frames  *pool.Buffer
	memory  *gate.Reservation // nil if another batch holds the memory reservation
	relabel bool              // whether the series still need relabelling; they are validated in that step
	// extra holds the labels of extra_label, which are set in that step. added is relabel.Options.Added.
	extra labels.Labels
	added func(sample int) []string
	// bound holds the labels of the request's token, which are also in extra.
	bound labels.Labels
	// isRenamed is true if the request's series may be active without those labels. The batches of its tenants then
	// have former series.
	isRenamed bool
	former    *formerSeries
	// metadata tracks the request's metric metadata that was not cached yet and must be stored.
	metadata *metadataClaims
	// sender is set for a remote write 1.0 request that the split label may distribute.
	sender splitmeta.Sender
	// partsGrown is the memory in bytes that relabelling has added to the parts of a split batch.
	partsGrown int64
}

var batches = sync.Pool{New: func() any { return &wire.Batch{} }}

// newBatch returns an empty batch with capacity for size bytes of frames.
func newBatch(size int64, memory *gate.Reservation) *batch {
	b := &batch{wire: batches.Get().(*wire.Batch), frames: pool.Get(int(size)), memory: memory}
	b.wire.Frames = b.frames.B
	b.wire.Reset()
	return b
}

// release frees the batch's memory and reservations after the response has been sent. Shares that
// are still being sent to replicas hold their own references to the buffer of encoded series.
func (b *batch) release() {
	b.frames.Release()
	if b.former != nil {
		b.former.markers.release()
	}
	if b.metadata != nil {
		b.metadata.release()
	}
	b.wire.Frames = nil
	if pool.Poisoned {
		poisonBatch(b.wire)
	}
	batches.Put(b.wire)
	if b.memory != nil {
		b.memory.Release()
	}
}

// decodedBody is the context key that marks a request whose body is uncompressed and already in
// memory.
type decodedBody struct{}

// WithDecodedBody returns a context for a request whose body is uncompressed and already in memory.
// The size limits for compressed bodies do not apply to that request.
func WithDecodedBody(ctx context.Context) context.Context {
	return context.WithValue(ctx, decodedBody{}, true)
}

// bodyLimit returns the maximum size of a request body in bytes, before decompression.
func (c Config) bodyLimit(ctx context.Context, t view.Tenant) int64 {
	switch n := t.Limits.RequestBytes; {
	case ctx.Value(decodedBody{}) != nil:
		return c.MaxDecodedBytes
	case n > 0:
		return min(n, c.MaxRequestBytes)
	default:
		return c.MaxRequestBytes
	}
}

// decodeBatch reads and decompresses the request body, and converts its series to frames, the
// encoding in which they are sent to replicas.
func (i *Ingester) decodeBatch(r *http.Request, tenant string, v *view.View, t view.Tenant, m bodyFormat, limit int64, q *account.Request) (*batch, error) {
	body, incoming, err := i.admission.ReadBody(r, tenant, limit)
	if err != nil {
		return nil, err
	}
	defer incoming.Release()
	defer body.Release()
	q.Bytes = len(body.B)
	if m.text != nil {
		m.text.Now = i.arrivals.next(v.Now(i.cfg.Now()))
		if m.compression == admit.Unnamed {
			m.compression = admit.DetectCompression(body.B)
		}
	} else if !v.SourceLabels {
		m.extra = labels.EmptyLabels()
	}
	plain, memory, err := i.admission.Decode(r.Context(), tenant, m.compression, m.protocol.frames, body)
	if err != nil {
		return nil, err
	}
	defer plain.Release()
	b, err := i.layOut(r.Context(), tenant, routingView{v, t}, m, int64(len(plain.B)), memory, func(lim wire.Limits, b *wire.Batch) error {
		if m.otlp != nil {
			m.otlp.renames = v.Renames(i.cfg.Now())
			return m.otlp.lay(r.Context(), plain.B, routingView{v, t}, lim, b)
		}
		if m.text != nil {
			return layText(plain.B, *m.text, lim, b)
		}
		return m.protocol.walk(plain.B, lim, b)
	})
	if errors.Is(err, wire.ErrFraming) && m.text == nil {
		return nil, fmt.Errorf("%w; check Content-Type and Content-Encoding: the decoded body begins with %.20q", err, plain.B)
	}
	if err != nil {
		return nil, err
	}
	if m.otlp != nil && m.otlp.points.HasAdded() {
		b.added = m.otlp.points.Added
	}
	if b.wire.Arrival != 0 {
		i.arrivals.use(b.wire.Arrival)
	}
	// A bound token must not end the series that have the sender's own labels.
	b.isRenamed = m.text == nil && b.bound.IsEmpty() && (b.added != nil || !b.extra.IsEmpty()) && v.Renames(i.cfg.Now())
	return b, nil
}

// layoutSlack is the number of bytes by which the encoded series of a request may exceed their
// estimated size before more memory must be reserved.
const layoutSlack = 1 << 20

// layOut builds a batch by calling the walk callback, which encodes the series of a request for the
// replicas. The size argument is the size of the decompressed body. The batch takes over the body's
// memory reservation.
func (i *Ingester) layOut(ctx context.Context, tenant string, by routingView, m bodyFormat, size int64, memory *gate.Reservation, walk func(wire.Limits, *wire.Batch) error) (*batch, error) {
	core, err := i.admission.Cores.Reserve(ctx, tenant, 1)
	if err != nil {
		memory.Release()
		return nil, err
	}
	defer core.Release()
	v, t, f := by.view, by.tenant, m.protocol
	b := newBatch(f.frames(size), memory)
	if v.BoundLabels != nil {
		b.bound = v.BoundLabels(ctx)
	}
	b.extra = relabel.Override(m.extra, b.bound)
	lim := i.limits(v, tenant, t)
	// Limit the size of the encoded series. A remote write 1.0 request stays far below this limit if its
	// samples have timestamps and values.
	lim.Bytes = int(max(size+size, f.frames(size))) + layoutSlack
	if f != remoteWrite1 {
		lim.Grow = func(n int) (int, error) { return n, i.growBatch(b, n) }
	}
	lim.SplitValue = b.extra.Get(v.SplitLabel)
	if f == remoteWrite1 && v.SharedSender != nil && lim.SplitValue == "" {
		if token, shared := v.SharedSender(ctx, tenant); shared {
			b.sender = splitmeta.Sender{Tenant: tenant, Token: token}
		}
	}
	lim.Sender = b.sender
	lim.SplitLabel = v.SplitLabel
	lim.Describe = func(m wire.Metadata) bool {
		if b.metadata == nil {
			b.metadata = i.metadata.claims(tenant, t, i.cfg.Now())
		}
		return b.metadata.claim(m)
	}
	if b.relabel = v.Relabels(t) || !b.extra.IsEmpty() || f == otlpMetrics && v.Renames(i.cfg.Now()); b.relabel {
		oldest, newest := lim.MinTime, lim.MaxTime
		lim = lim.WithoutSeriesLimits()
		if f == otlpMetrics {
			lim.MinTime, lim.MaxTime = oldest, newest // keep the timestamp limits, which bound the number of samples that the OTLP converter generates
		}
		if v.SplitLabel != "" { // keep all start timestamps, because the split label may send a series to a tenant that stores a zero sample at its start
			lim.Starts = func(uint64, int64) bool { return true }
		}
	}
	err = walk(lim, b.wire)
	b.frames.B = b.wire.Frames
	if err != nil {
		b.release()
		return nil, err
	}
	return b, nil
}

// growBatch reserves n more bytes of memory for a batch.
func (i *Ingester) growBatch(b *batch, n int) error {
	if int64(n) > i.cfg.MaxDecodedBytes || b.memory.Size()+int64(n) > b.memory.Most() { // the request can never fit in memory, so a retry would not help
		return seriesTooLarge(b)
	}
	return b.memory.Grow(int64(n))
}

func seriesTooLarge(b *batch) error {
	return admit.Refusef(http.StatusRequestEntityTooLarge, "request too large: its decoded series need more than %d bytes; send smaller requests", b.memory.Size())
}

// wantedStarts returns a function that reports whether a series' start timestamp must be sent to
// the replicas, which store it as a sample with the value zero. It returns nil if the tenant does
// not store such zero samples. A start timestamp may be as old as the tenant's samples, but it must
// be recent enough for every replica to accept it in order as the first sample of a series.
// Otherwise only some replicas would store the zero sample.
func (i *Ingester) wantedStarts(id string, t view.Tenant, now time.Time) func(hash uint64, start int64) bool {
	if !t.ZeroSamples {
		return nil
	}
	age := min(max(t.OutOfOrderWindow, view.MinWindow), i.cfg.InOrderWindow-t.FutureWindow-i.cfg.PeerAge)
	tenant, oldest := quorum.TenantSalt(id, t), now.Add(-age).UnixMilli()
	return func(hash uint64, start int64) bool {
		return start >= oldest && !i.writer.Starts.Known(quorum.StartOf(tenant, hash, start))
	}
}

// limits returns the limits that apply while a request is decoded. The age of samples is checked
// only at this point, using the cluster's time instead of this node's clock.
func (i *Ingester) limits(v *view.View, tenant string, t view.Tenant) wire.Limits {
	now := v.Now(i.cfg.Now())
	return wire.Limits{
		Series:      int(t.Limits.SeriesPerRequest),
		Samples:     int(t.Limits.SamplesPerRequest),
		Names:       int(t.Limits.LabelNamesPerSeries),
		NameLength:  int(t.Limits.LabelNameLength),
		ValueLength: int(t.Limits.LabelValueLength),
		MinTime:     now.Add(-t.MaxAge()).UnixMilli(),
		LateTime:    min(v.LateTime(now), now.Add(-t.OutOfOrderWindow).UnixMilli()),
		MaxTime:     now.Add(t.FutureWindow).UnixMilli(),
		Starts:      i.wantedStarts(tenant, t, now),
		Grouping:    ha.Grouping(t, now),
	}
}

// poisonBatch overwrites the series entries of a released batch with out-of-range offsets, so that
// any use after release fails visibly.
func poisonBatch(b *wire.Batch) {
	all := b.Series[:cap(b.Series)]
	for k := range all {
		all[k] = wire.Series{Hash: math.MaxUint64, Start: math.MaxUint32, End: math.MaxUint32, First: math.MaxUint32, Samples: math.MaxUint32}
	}
	b.Samples = math.MinInt32
}
