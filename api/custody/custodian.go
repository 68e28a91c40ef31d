package custody

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Propose changes the control state; see cluster.Node.Propose.
type Propose func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)

// CustodianConfig configures a Custodian. Store, State and Adopted are required.
type CustodianConfig struct {
	// Store is the id of this node's own store.
	Store [16]byte
	State func() *state.State
	// Propose gives up stores of which nothing is left. Nil: they are kept.
	Propose Propose
	// Current reports whether a leader has confirmed the state since this node started.
	// Nothing is removed before. Nil: it has.
	Current func() bool
	// DiskFull reports whether this node takes no samples for lack of space. Optional.
	DiskFull func() bool
	// Caller returns the member that sent a request. Default: by its certificate.
	Caller func(ctx context.Context) (node string, ok bool)
	// Every is how often expired blocks are removed. Default 1m.
	Every time.Duration
	Log   *slog.Logger
}

// Custodian is the custodian of other nodes' stores: a node that keeps the blocks of nodes that
// left, and answers reads for them. It is the gRPC service that receives the blocks.
type Custodian struct {
	peerpb.UnimplementedCustodyServer
	*adopted.Stores

	cfg CustodianConfig
	log *slog.Logger
}

// NewCustodian makes a custodian that keeps its blocks in stores. A nil logger works.
func NewCustodian(stores *adopted.Stores, cfg CustodianConfig) *Custodian {
	if cfg.Current == nil {
		cfg.Current = func() bool { return true }
	}
	if cfg.Caller == nil {
		cfg.Caller = callerByCertificate
	}
	cfg.Every = cmp.Or(cfg.Every, time.Minute)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Custodian{Stores: stores, cfg: cfg, log: cfg.Log}
}

func callerByCertificate(ctx context.Context) (string, bool) {
	id, ok := door.Peer(ctx)
	return id.Name, ok
}

// Register adds the service to the member door's gRPC server.
func (t *Custodian) Register(to grpc.ServiceRegistrar) { peerpb.RegisterCustodyServer(to, t) }

// Answering returns the stores that this node answers reads for besides its own: it is their
// custodian and has all of their blocks.
func (t *Custodian) Answering() []adopted.SealedStore {
	st := t.cfg.State()
	own := storeNumber(st, t.cfg.Store)
	var out []adopted.SealedStore
	for _, id := range t.StoreIDs() {
		since, ok := st.Custody(storeNumber(st, id), own)
		if seal := t.Sealed(id); ok && seal != nil && seal.Custody == since {
			out = append(out, adopted.SealedStore{Store: id, Custody: since})
		}
	}
	return out
}

// storeNumber is the number of a store; 0 if the state does not know it.
func storeNumber(st *state.State, id [16]byte) ring.Store {
	return ring.Store(st.StoreByID(id[:]).GetNumber())
}

// authorize checks that the caller may send blocks of that store: this node must be its
// custodian since that revision, and the caller the store's own node or another custodian.
func (t *Custodian) authorize(ctx context.Context, store []byte, custody uint64) (id adopted.StoreID, err error) {
	if len(store) != len(id) {
		return id, status.Errorf(codes.InvalidArgument, "a store's id has %d bytes, not %d", len(id), len(store))
	}
	copy(id[:], store)
	st := t.cfg.State()
	if st.Revision() < custody {
		return id, status.Errorf(codes.Unavailable, "this node has seen revision %d, not %d yet", st.Revision(), custody)
	}
	of := storeNumber(st, id)
	if since, ok := st.Custody(of, storeNumber(st, t.cfg.Store)); !ok || since != custody {
		return id, status.Errorf(codes.FailedPrecondition, "this node is not the custodian of store %d since revision %d", of, custody)
	}
	name, ok := t.cfg.Caller(ctx)
	m := st.Member(name)
	if !ok || m == nil {
		return id, status.Error(codes.PermissionDenied, "the caller is not a member")
	}
	if _, keeps := st.Custody(of, ring.Store(m.GetStore())); m.GetStore() != uint32(of) && !keeps {
		return id, status.Errorf(codes.PermissionDenied, "%s does not have store %d", name, of)
	}
	return id, nil
}

// Hand receives one block.
func (t *Custodian) Hand(stream grpc.BidiStreamingServer[peerpb.HandRequest, peerpb.HandResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	offer := first.GetOffer()
	store, err := t.authorize(stream.Context(), offer.GetStore(), offer.GetCustody())
	if err != nil {
		return err
	}
	id, err := blockID(offer.GetBlock())
	if err != nil {
		return err
	}
	files := make([]blockdir.File, 0, len(offer.GetFiles()))
	for _, f := range offer.GetFiles() {
		files = append(files, blockdir.File{Path: f.GetPath(), Size: f.GetSize(), Checksum: f.GetChecksum()})
	}
	key := tsdb.Key{Tenant: offer.GetTenant(), Incarnation: offer.GetIncarnation()}
	taking, whole, err := t.Receive(store, key, id, files)
	if err != nil {
		return statusOf(err)
	}
	if whole {
		return stream.Send(&peerpb.HandResponse{Whole: true})
	}
	defer func() {
		if err := taking.Close(); err != nil {
			t.log.Warn("closing an unfinished block failed", "block", id.String(), "err", err)
		}
	}()
	// A custodian may say how many bytes of each file it has already. This one has none.
	if err := stream.Send(&peerpb.HandResponse{Have: make([]int64, len(files))}); err != nil {
		return err
	}
	if err := t.receivePieces(stream, taking); err != nil {
		return statusOf(err)
	}
	t.log.Info("block of a departed node received", "store", store.String(), "tenant", key.Tenant, "block", id.String())
	return stream.Send(&peerpb.HandResponse{Whole: true})
}

// receivePieces writes the pieces of a block until the sender ends it.
func (t *Custodian) receivePieces(stream grpc.BidiStreamingServer[peerpb.HandRequest, peerpb.HandResponse], taking *adopted.Transfer) error {
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return fmt.Errorf("%w: the sender ended before the block was complete", adopted.ErrBadOffer)
		}
		if err != nil {
			return err
		}
		if p := req.GetPiece(); p != nil {
			if blockdir.Checksum(p.GetData()) != p.GetChecksum() {
				return fmt.Errorf("%w: a piece of file %d at %d", adopted.ErrCorrupt, p.GetFile(), p.GetOffset())
			}
			if err := taking.Write(int(p.GetFile()), p.GetOffset(), p.GetData()); err != nil {
				return err
			}
		}
		if req.GetEnd() {
			return taking.Finish()
		}
	}
}

// Seal records the list of a store's blocks and returns those that are missing. If none is,
// this node answers reads for the store from then on.
func (t *Custodian) Seal(ctx context.Context, req *peerpb.SealRequest) (*peerpb.SealResponse, error) {
	store, err := t.authorize(ctx, req.GetStore(), req.GetCustody())
	if err != nil {
		return nil, err
	}
	seal := adopted.Seal{Custody: req.GetCustody()}
	for _, of := range req.GetTenants() {
		one := adopted.SealedTenant{Tenant: of.GetTenant(), Incarnation: of.GetIncarnation()}
		for _, b := range of.GetBlocks() {
			id, err := blockID(b)
			if err != nil {
				return nil, err
			}
			one.Blocks = append(one.Blocks, adopted.SealedBlock{ULID: id})
		}
		for _, g := range of.GetGaps() {
			one.Gaps = append(one.Gaps, tsdb.Interval{Mint: g.GetMinTime(), Maxt: g.GetMaxTime(), PowerCut: g.GetPowerCut(), Fetched: g.GetFetched()})
		}
		seal.Tenants = append(seal.Tenants, one)
	}
	missing, err := t.Stores.Seal(store, seal)
	if err != nil {
		return nil, statusOf(err)
	}
	out := &peerpb.SealResponse{}
	for _, id := range missing {
		out.Missing = append(out.Missing, bytes.Clone(id[:]))
	}
	if len(missing) == 0 {
		t.log.Info("this node is now custodian of a store", "store", store.String(), "tenants", len(seal.Tenants))
	}
	return out, nil
}

func blockID(b []byte) (id ulid.ULID, err error) {
	if len(b) != len(id) {
		return id, status.Errorf(codes.InvalidArgument, "a block's id has %d bytes, not %d", len(id), len(b))
	}
	copy(id[:], b)
	return id, nil
}

// statusOf is the gRPC error of a block that was not accepted.
func statusOf(err error) error {
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	switch {
	case errors.Is(err, adopted.ErrBadOffer):
		return status.Error(codes.InvalidArgument, err.Error())
	case errors.Is(err, adopted.ErrCorrupt):
		return status.Error(codes.DataLoss, err.Error())
	case errors.Is(err, adopted.ErrReceiving), errors.Is(err, tsdb.ErrNotReady):
		return status.Error(codes.Unavailable, err.Error())
	default:
		return status.Error(codes.Internal, err.Error())
	}
}
