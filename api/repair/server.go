package repair

import (
	"context"
	"encoding/hex"
	"iter"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Data is this node's own store, a *tsdb.DB.
type Data interface {
	readable
	AddBlock(key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error
	Gaps() tsdb.Gaps
	SyncLogs() error
}

// readable is a store that can be compared.
type readable interface {
	Status(key tsdb.Key) tsdb.Status
	RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
}

// keptStore is the store of a departed node that this node is custodian of.
type keptStore struct {
	all *adopted.Stores
	id  adopted.StoreID
}

func (s keptStore) Status(key tsdb.Key) tsdb.Status { return s.all.Status(s.id, key) }

func (s keptStore) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return s.all.ChunkQuerier(s.id, key, mint, maxt)
}

// Misses knows which samples did not reach a store, an *quorum.Missed.
type Misses interface {
	Answer(store ring.Store, filled uint64) *peerpb.MissedResponse
	// Stores are the stores that lack samples, and the number of minutes.
	Stores() map[ring.Store]int
	// Add notes Unix minutes of which a store lacks samples that were written in a period.
	Add(store ring.Store, minutes iter.Seq[int64], written ring.Period)
}

// Server answers the replicas that compare themselves with this one.
type Server struct {
	peerpb.UnimplementedRepairServer
	state  func() *state.State
	data   readable
	marks  *Watermarks
	misses Misses
	kept   *adopted.Stores // nil: there are none
	// turn has room for one digest, so that others do not keep all cores busy here.
	turn chan struct{}
}

// NewServer makes the service. state returns the newest control state. kept has the stores of
// departed nodes.
func NewServer(state func() *state.State, data Data, marks *Watermarks, misses Misses, kept *adopted.Stores) *Server {
	return &Server{state: state, data: data, marks: marks, misses: misses, kept: kept, turn: make(chan struct{}, 1)}
}

// Register adds the service to the member door's gRPC server.
func (s *Server) Register(to grpc.ServiceRegistrar) { peerpb.RegisterRepairServer(to, s) }

// Missed says what did not reach the asking store.
func (s *Server) Missed(_ context.Context, r *peerpb.MissedRequest) (*peerpb.MissedResponse, error) {
	store := s.state().StoreByID(r.GetStore())
	if store == nil {
		return nil, status.Errorf(codes.NotFound, "no store has the id %s", hex.EncodeToString(r.GetStore()))
	}
	return s.misses.Answer(ring.Store(store.GetNumber()), r.GetFilled()), nil
}

// maxMinutes bounds a request: a window may have so many.
const maxMinutes = 1 << 14

// Digests sums up some minutes of each tenant.
func (s *Server) Digests(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
	in, err := minutesOf(r.GetTimes())
	if err != nil {
		return err
	}
	slots, data := slotsOf(r.GetSlots()), s.data
	if len(r.GetStore()) > 0 {
		if data = s.keptStore(r.GetStore()); data == nil {
			return status.Error(codes.NotFound, "this node does not keep that store")
		}
	}
	for _, t := range r.GetTenants() {
		key := tsdb.Key{Tenant: t.GetTenant(), Incarnation: t.GetIncarnation()}
		out := &peerpb.TenantDigest{OfChunks: r.GetOfChunks()}
		select {
		case s.turn <- struct{}{}:
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
		before, watermarks := data.Status(key), s.marks.Answer(key)
		all, err := digest(stream.Context(), data, key, in, slots, r.GetOfChunks())
		<-s.turn
		out.Store = prom.StoreAnswer(nil, data.Status(key).WithGapsOf(before)) // opening it may have shown a gap, and another may have ended
		if len(r.GetStore()) == 0 {
			out.Store.Watermarks = watermarks
		}
		if err != nil {
			out.Error = err.Error()
		}
		out.Minutes = slices.Sorted(maps.Keys(all))
		for _, n := range out.Minutes {
			out.Samples, out.Sums = append(out.Samples, all[n].Samples), append(out.Sums, all[n].Sum)
		}
		if err := stream.Send(out); err != nil {
			return err
		}
	}
	return nil
}

// keptStore is the store of a departed node; nil: it is not here.
func (s *Server) keptStore(id []byte) readable {
	if s.kept == nil || len(id) != len(adopted.StoreID{}) || s.kept.Sealed(adopted.StoreID(id)) == nil {
		return nil
	}
	return keptStore{s.kept, adopted.StoreID(id)}
}

// digest sums up what this node's store has of a tenant's series in some slots.
func digest(ctx context.Context, data readable, key tsdb.Key, in diff.Minutes, slots ring.SlotSet, ofChunks bool) (map[int64]diff.Digest, error) {
	chosen, err := slots.SeriesOf(key.Tenant)
	if err != nil {
		return nil, err
	}
	mint, maxt := in.Range()
	q, err := data.RepairQuerier(key, mint, maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	ctx = tsdb.WithHashFilter(ctx, chosen)
	if ofChunks {
		return diff.ChunkDigestOf(ctx, diff.Series(ctx, q, in), in, chosen)
	}
	return diff.DigestOf(ctx, diff.Series(ctx, q, in), in, chosen)
}

func slotsOf(s *peerpb.Slots) ring.SlotSet {
	return ring.SlotSet{Total: int(s.GetTotal()), Bits: s.GetSet()}
}

// minutesOf reads the times of a request.
func minutesOf(times []*peerpb.Interval) (diff.Minutes, error) {
	var all []int64
	for _, t := range times {
		from, to := diff.MinuteOf(t.GetMinTime()), diff.MinuteOf(t.GetMaxTime())
		if from > to || len(all) > 0 && (from <= all[len(all)-1] || to-all[0] >= maxMinutes) || to-from >= maxMinutes {
			return diff.Minutes{}, status.Errorf(codes.InvalidArgument, "times are not in order, or more than %d minutes", maxMinutes)
		}
		all = append(all, minutesBetween(t.GetMinTime(), t.GetMaxTime())...)
	}
	return diff.NewMinutes(all), nil
}
