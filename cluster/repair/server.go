package repair

import (
	"bytes"
	"context"
	"encoding/hex"
	"iter"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Data is this node's own store. It is implemented by *tsdb.DB.
type Data interface {
	readable
	AddBlock(key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error
	Gaps() tsdb.Gaps
	SyncLogs() error
}

// readable is a store from which digests can be computed.
type readable interface {
	Status(key tsdb.Key) tsdb.Status
	RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
}

// Misses tracks the samples that did not reach each store. It is implemented by *quorum.Missed.
type Misses interface {
	Answer(store ring.Store, filled uint64) *peerpb.MissedResponse
	// Stores returns the number of missed minutes for each store that is missing samples.
	Stores() map[ring.Store]int
	// Add records that a store is missing samples in the given Unix minutes, written during the
	// given period.
	Add(store ring.Store, minutes iter.Seq[int64], written ring.Period)
}

// Server implements the Repair gRPC service, which other replicas call to compare their data with
// this node's.
type Server struct {
	peerpb.UnimplementedRepairServer
	state  func() *state.State
	data   readable
	marks  *Watermarks
	misses Misses
	kept   read.KeptStores
	// shippedTo reports which samples of this node are in the bucket. It may be nil.
	shippedTo read.ShippedTo
	// digestSem allows one digest computation at a time, so that other members cannot saturate this
	// node's CPUs.
	digestSem chan struct{}
	// steps increases while any digest computation makes progress.
	steps atomic.Uint64
}

// NewServer returns the Repair service. The state function returns the latest control state.
func NewServer(state func() *state.State, data Data, marks *Watermarks, misses Misses, kept read.KeptStores) *Server {
	return &Server{state: state, data: data, marks: marks, misses: misses, kept: kept, digestSem: make(chan struct{}, 1)}
}

// WithBucket makes the server withhold dropped samples that the bucket has (see withholds), and
// returns s. Call it before the first request.
func (s *Server) WithBucket(shippedTo read.ShippedTo) *Server {
	s.shippedTo = shippedTo
	return s
}

// withholds reports whether this node's samples in the given minutes must be left out of its digests,
// so that no repair or copying fetches them. That is the case once any node has dropped these
// minutes for disk space, because copies would fill its disk again. Samples that still await their
// upload, such as late samples, are repaired as usual.
func (s *Server) withholds(key tsdb.Key, in diff.Minutes) bool {
	drops := s.state().TenantWithData(key.Tenant).GetDrops()
	mint, maxt := in.Range()
	if drops == nil || maxt >= drops.GetBeforeMs() {
		return false
	}
	return maxt < drops.GetDiscardedBeforeMs() || s.shippedTo != nil && s.shippedTo(key, mint, maxt) != ""
}

// Register adds the service to the gRPC server of the cluster port.
func (s *Server) Register(to grpc.ServiceRegistrar) { peerpb.RegisterRepairServer(to, s) }

// Missed returns the minutes whose samples did not reach the requesting store.
func (s *Server) Missed(_ context.Context, r *peerpb.MissedRequest) (*peerpb.MissedResponse, error) {
	store := s.state().StoreByID(r.GetStore())
	if store == nil {
		return nil, status.Errorf(codes.NotFound, "unknown store ID %s", hex.EncodeToString(r.GetStore()))
	}
	return s.misses.Answer(ring.Store(store.GetNumber()), r.GetFilled()), nil
}

// maxMinutes is the maximum number of minutes that a Digests request, and therefore a window, may
// span.
const maxMinutes = 1 << 14

// Digests streams the digests of the requested minutes, one message per tenant.
func (s *Server) Digests(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
	in, err := minutesOf(r.GetTimes())
	if err != nil {
		return err
	}
	ctx := pace.WithProgress(stream.Context(), func() { s.steps.Add(1) })
	for _, t := range r.GetTenants() {
		key := tsdb.Key{Tenant: t.GetTenant(), Incarnation: t.GetIncarnation()}
		stop := s.keepAlive(stream)
		out, err := s.digestTenant(ctx, r, key, in)
		stop()
		if err != nil {
			return err
		}
		if err := stream.Send(out); err != nil {
			return err
		}
	}
	return nil
}

// digestTenant waits for its turn and computes one tenant's response.
func (s *Server) digestTenant(ctx context.Context, r *peerpb.DigestsRequest, key tsdb.Key, in diff.Minutes) (*peerpb.TenantDigest, error) {
	kept := slices.DeleteFunc(s.kept(key), func(k read.KeptStore) bool { return !k.Opened || !bytes.Equal(k.ID, r.GetStore()) })
	if len(r.GetStore()) > 0 && len(kept) == 0 {
		return nil, status.Error(codes.NotFound, "the requested store is not kept on this node")
	}
	out := &peerpb.TenantDigest{OfChunks: r.GetOfChunks()}
	select {
	case s.digestSem <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	before, watermarks := s.data.Status(key), s.marks.Answer(key)
	var all map[int64]diff.Digest
	var err error
	out.Deletions = finalDeletions(s.state(), key, in)
	if !s.withholds(key, in) {
		all, err = digest(ctx, s.data, key, in, slotsOf(r.GetSlots()), r.GetOfChunks())
	}
	<-s.digestSem
	if out.Deletions != finalDeletions(s.state(), key, in) {
		out.Deletions = math.MaxUint64 // unknown, and equal to no checksum
	}
	own := s.data.Status(key).WithGapsOf(before) // merge the lost ranges from before and after the read: opening the tenant may reveal a loss, and another may be repaired meanwhile
	out.Store = read.StoreAnswer(nil, own)
	out.Store.Watermarks = watermarks
	if len(kept) > 0 {
		out.Store = kept[0].Answer(own)
	}
	if err != nil {
		out.Error = err.Error()
	}
	out.Minutes = slices.Sorted(maps.Keys(all))
	for _, n := range out.Minutes {
		out.Samples, out.Sums = append(out.Samples, all[n].Samples), append(out.Sums, all[n].Sum)
		if !out.OfChunks {
			out.ValueSums = append(out.ValueSums, all[n].Values)
			out.Copies = append(out.Copies, all[n].Copies)
		}
	}
	return out, nil
}

// digest computes the per-minute digests of a tenant's series in the given slots.
func digest(ctx context.Context, data readable, key tsdb.Key, in diff.Minutes, slots ring.SlotSet, ofChunks bool) (map[int64]diff.Digest, error) {
	inSlots, err := slots.SeriesOf(key.Tenant)
	if err != nil {
		return nil, err
	}
	mint, maxt := in.Range()
	q, err := data.RepairQuerier(key, mint, maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	if !slots.Full() { // the filter needs its own scan of each block
		ctx = tsdb.WithHashFilter(ctx, inSlots)
	}
	if ofChunks {
		return diff.ChunkDigestOf(ctx, diff.Series(ctx, q, in), in, inSlots)
	}
	return diff.DigestOf(ctx, diff.Series(vote.WithMarkedCopies(ctx), q, in), in, inSlots)
}

func slotsOf(s *peerpb.Slots) ring.SlotSet {
	return ring.SlotSet{Total: int(s.GetTotal()), Bits: s.GetSet()}
}

// minutesOf validates the time ranges of a request and converts them to a set of minutes.
func minutesOf(times []*peerpb.Interval) (diff.Minutes, error) {
	var all []int64
	for _, t := range times {
		from, to := diff.MinuteOf(t.GetMinTime()), diff.MinuteOf(t.GetMaxTime())
		if from > to || len(all) > 0 && (from <= all[len(all)-1] || to-all[0] >= maxMinutes) || to-from >= maxMinutes {
			return diff.Minutes{}, status.Errorf(codes.InvalidArgument, "time ranges are out of order or span more than %d minutes", maxMinutes)
		}
		all = append(all, diff.MinutesBetween(t.GetMinTime(), t.GetMaxTime())...)
	}
	return diff.NewMinutes(all), nil
}
