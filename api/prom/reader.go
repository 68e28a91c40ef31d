package prom

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// Data is the node's own storage, a *tsdb.DB.
type Data interface {
	// ChunkQuerier reads one tenant. Times are Unix milliseconds, inclusive. The caller closes
	// it; chunks and strings are valid until then.
	ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
	// RepairQuerier is ChunkQuerier that also reads a deleted tenant which can be restored.
	RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
	Status(key tsdb.Key) tsdb.Status
	// Exemplars returns those in [mint, maxt] of the series that any selector matches.
	Exemplars(ctx context.Context, key tsdb.Key, mint, maxt int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error)
	// Metadata returns what is known of the tenant's metric families.
	Metadata(ctx context.Context, key tsdb.Key) ([]tsdb.Metadata, error)
}

// Reader reads this node's own store: for the other members as the gRPC service peerpb.Read,
// and for the queries that this node answers. The member door admits only members.
type Reader struct {
	peerpb.UnimplementedReadServer

	store []byte
	state func() *state.State
	data  Data
	kept  AdoptedStores // nil: this node keeps no stores of departed nodes
	// shippedTo is nil if no sample counts as shipped.
	shippedTo ShippedTo
	// watermarks is nil if the store is no backfill target.
	watermarks func(tsdb.Key) []*peerpb.TenantWatermark
	// memory bounds the memory of reads; nil bounds nothing.
	memory *budget.Memory
	log    *slog.Logger
}

// NewReader makes the reader of the store with that id. state returns the newest control
// state, never nil. A nil logger works.
func NewReader(store [16]byte, state func() *state.State, data Data, log *slog.Logger) *Reader {
	return &Reader{store: store[:], state: state, data: data, log: cmp.Or(log, slog.New(slog.DiscardHandler))}
}

// ReadAdopted makes the reader also read the stores of departed nodes. Call it before the first read.
func (r *Reader) ReadAdopted(kept AdoptedStores) { r.kept = kept }

// ReportWatermarks makes the answers say how far the store is as a backfill target. Call it before the
// first read.
func (r *Reader) ReportWatermarks(of func(tsdb.Key) []*peerpb.TenantWatermark) { r.watermarks = of }

// LimitMemory charges the members' reads to memory. Call it before the first read.
func (r *Reader) LimitMemory(memory *budget.Memory) { r.memory = memory }

// Register adds the service to the member door's gRPC server.
func (r *Reader) Register(to grpc.ServiceRegistrar) { peerpb.RegisterReadServer(to, r) }

const (
	batchBytes = 30 << 10 // of one response. gRPC has buffers of 32 KiB, and for more it clears one of 1 MiB
	seriesCost = 64       // estimated size of a series, besides its labels and chunks
)

// Select streams the series that match, as they are stored.
func (r *Reader) Select(req *peerpb.SelectRequest, stream grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	account := r.memory.Open(req.Tenant)
	defer account.Close()
	return r.read(stream.Context(), req, r.markShipped(req, chargedSend(account, stream.Send)))
}

// chargedSend charges a stream for its messages.
func chargedSend[T interface{ SizeVT() int }](account *budget.Account, send func(T) error) func(T) error {
	stream := budget.Stream{Account: account}
	return func(resp T) error {
		if err := stream.Charge(resp.SizeVT()); err != nil {
			return err
		}
		return send(resp)
	}
}

// read sends batches of series and, in the end, which stores they are from. The bytes of a
// response are valid until send returns.
func (r *Reader) read(ctx context.Context, req *peerpb.SelectRequest, send func(*peerpb.SelectResponse) error) error {
	lent := r.memory.Open(req.Tenant) // apart from the messages, which count as a small read
	defer lent.Close()
	lookups := r.memory.Open(req.Tenant)
	defer lookups.Close()
	ms, err := budget.ParseMatchers(lookups, req.Matchers, matchTypes)
	if err != nil {
		return err
	}
	ctx, chosen, err := inSlots(ctx, req)
	if err != nil {
		return err
	}
	if len(req.Known) > 0 && !lent.Borrow(int64(len(req.Known))) {
		req.Known = nil
	}
	if req.Limit <= 0 && req.Slots == nil { // every series that the TSDB finds is needed
		ctx = tsdb.WithReadAhead(ctx, lent, known(req.Known).unwanted())
	}
	if req.Slots != nil {
		ctx = context.WithValue(ctx, forRepair{}, true)
	}
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	provenance, err := r.withTenant(ctx, key, req.MinTime, req.MaxTime, func(q storage.ChunkQuerier) error {
		b := batcher{send: send, labelsOnly: req.SkipChunks, limit: req.Limit, known: req.Known, lastSent: time.Now()}
		return b.sendAll(ctx, chosen(lookups.Querier(q).Select(ctx, true, selectHints(req), ms...)))
	})
	if err != nil {
		return err
	}
	return send(&peerpb.SelectResponse{Provenance: provenance})
}

// forRepair is the context key of a read by which another store fetches samples.
type forRepair struct{}

// selectHints do not pass the limit to the TSDB, which would return any series. Every member must
// send its first ones, so that they merge to the first ones. Chunks may overlap: who asks merges them anyway.
func selectHints(req *peerpb.SelectRequest) *storage.SelectHints {
	hints := &storage.SelectHints{Start: req.MinTime, End: req.MaxTime, DisableTrimming: true, Func: tsdb.AsStored}
	if req.SkipChunks {
		hints.Func = "series"
	}
	return hints
}

// withTenant opens a tenant's data, calls f with it, and returns which stores they are from
// and what those lack.
func (r *Reader) withTenant(ctx context.Context, key tsdb.Key, mint, maxt int64, f func(q storage.ChunkQuerier) error) (*peerpb.Provenance, error) {
	// The header tells the other member that this node does not hang, however long the
	// read takes. It fails for this node's own queries, which need none.
	_ = grpc.SendHeader(ctx, nil)
	q, stores, err := r.open(ctx, key, mint, maxt)
	if err != nil {
		return nil, err
	}
	defer r.close(q, key)
	if err := f(q); err != nil {
		return nil, budget.StatusError(ctx, "read tenant "+key.Tenant, err)
	}
	return &peerpb.Provenance{Stores: stores, Revision: r.state().Revision()}, nil
}

func (r *Reader) close(q storage.ChunkQuerier, key tsdb.Key) {
	if err := q.Close(); err != nil {
		r.log.Warn("closing a read failed", "tenant", key.Tenant, "err", err)
	}
}

// open opens a tenant's data, and says which stores they are from and what those lack.
func (r *Reader) open(ctx context.Context, key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, []*peerpb.StoreAnswer, error) {
	// The list of stores is read before any is opened: if this node ceases to be
	// custodian meanwhile, blocks may be removed.
	var keeps []adopted.SealedStore
	if r.kept != nil {
		keeps = r.kept.Answering()
	}
	before, keptBefore := r.data.Status(key), make([]tsdb.Status, len(keeps))
	for i, keep := range keeps {
		keptBefore[i] = r.kept.Status(keep.Store, key)
	}
	var watermarks []*peerpb.TenantWatermark
	if r.watermarks != nil {
		watermarks = r.watermarks(key) // the querier lacks the blocks of a later watermark
	}
	q, err := r.openTenant(ctx, key, mint, maxt)
	if err != nil {
		return nil, nil, budget.StatusError(ctx, "open tenant "+key.Tenant, err)
	}
	st := r.data.Status(key).WithGapsOf(before) // opening it may have shown a gap, and another may have ended
	q, err = r.withAdopted(q, keeps, key, mint, maxt)
	if err != nil {
		return nil, nil, budget.StatusError(ctx, "open tenant "+key.Tenant, err)
	}
	stores := []*peerpb.StoreAnswer{answerOf(r.store, st, 0)}
	stores[0].Watermarks = watermarks
	for i, keep := range keeps {
		stores = append(stores, answerOf(slices.Clone(keep.Store[:]), r.kept.Status(keep.Store, key).WithGapsOf(keptBefore[i]), keep.Custody))
	}
	return q, stores, nil
}

func answerOf(store []byte, st tsdb.Status, custody uint64) *peerpb.StoreAnswer {
	out := StoreAnswer(store, st)
	out.Custody = custody
	return out
}

// StoreAnswer is the status of a tenant as members send it.
func StoreAnswer(store []byte, st tsdb.Status) *peerpb.StoreAnswer {
	out := &peerpb.StoreAnswer{Store: store, Replayed: st.Replayed}
	for _, g := range st.Gaps {
		out.Gaps = append(out.Gaps, &peerpb.Interval{
			MinTime: g.Mint, MaxTime: g.Maxt, PowerCut: g.PowerCut, Fetched: g.Fetched, Refetched: g.Refetched, NoticedMs: g.Noticed,
		})
	}
	return out
}

// openTenant opens a tenant's TSDB. A tenant that was just created may reach the member
// that asks earlier than this node, so it is waited for.
func (r *Reader) openTenant(ctx context.Context, key tsdb.Key, mint, maxt int64) (q storage.ChunkQuerier, err error) {
	open := r.data.ChunkQuerier
	if ctx.Value(forRepair{}) != nil {
		open = r.data.RepairQuerier
	}
	pollState(ctx, func() bool {
		q, err = open(key, mint, maxt)
		if !errors.Is(err, tsdb.ErrUnknownTenant) {
			return true
		}
		st := r.state()
		t := st.Tenant(key.Tenant)
		return t.GetIncarnation() > key.Incarnation || t == nil && st.Revision() >= key.Incarnation
	})
	return q, err
}

// LabelNames returns the label names of the series that match.
func (r *Reader) LabelNames(ctx context.Context, req *peerpb.LabelsRequest) (*peerpb.LabelsResponse, error) {
	return r.labels(ctx, req)
}

// LabelValues returns the values of a label over the series that match.
func (r *Reader) LabelValues(ctx context.Context, req *peerpb.LabelsRequest) (*peerpb.LabelsResponse, error) {
	return r.labels(ctx, req)
}

// labels returns the values of the label in the request, or label names if there is none.
func (r *Reader) labels(ctx context.Context, req *peerpb.LabelsRequest) (*peerpb.LabelsResponse, error) {
	account := r.memory.Open(req.Tenant)
	defer account.Close()
	ms, err := budget.ParseMatchers(account, req.Matchers, matchTypes)
	if err != nil {
		return nil, err
	}
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	out := &peerpb.LabelsResponse{}
	out.Provenance, err = r.withTenant(ctx, key, req.MinTime, req.MaxTime, func(q storage.ChunkQuerier) (err error) {
		var found []string
		if q = account.Querier(q); req.Name == "" {
			found, _, err = q.LabelNames(ctx, nil, ms...)
		} else {
			found, _, err = q.LabelValues(ctx, req.Name, nil, ms...)
		}
		if err != nil {
			return err
		}
		if err := account.Charge(budget.StringsCost(found)); err != nil {
			return err
		}
		slices.Sort(found)
		if n := int(req.Limit); n > 0 && len(found) > n {
			found = found[:n]
		}
		for _, s := range found {
			out.Values = append(out.Values, strings.Clone(s)) // the TSDB's strings are valid until the querier is closed
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
