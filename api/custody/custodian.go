package custody

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// Propose changes the control state; see cluster.Node.Propose.
type Propose func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)

// CustodianConfig configures a Custodian. Store, State and Adopted are required.
type CustodianConfig struct {
	// Store is the id of this node's own store.
	Store [16]byte
	State func() *state.State
	// Propose gives up stores that are no longer needed. Nil: they are kept. It needs Health and Now.
	Propose Propose
	Health  func() []*clusterpb.Health
	Now     func() time.Time
	// Current reports whether a leader has confirmed the state since this node started.
	// Nothing is removed before. Nil: it has.
	Current func() bool
	// DiskFull reports whether this node takes no samples for lack of space. Optional.
	DiskFull func() bool
	// Every is how often expired blocks are removed. Default 1m.
	Every time.Duration
	Log   *slog.Logger
}

// Custodian answers reads for the blocks of departed nodes that an older release has given this node,
// until they have been backfilled.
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
	cfg.Every = cmp.Or(cfg.Every, time.Minute)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Custodian{Stores: stores, cfg: cfg, log: cfg.Log}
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

// errReplaced is the answer to a node of an older release that wants to hand its blocks over.
var errReplaced = status.Error(codes.FailedPrecondition, "this release removes nodes by backfill: upgrade all nodes, also the one that is being removed")

// Hand refuses a block.
func (*Custodian) Hand(grpc.BidiStreamingServer[peerpb.HandRequest, peerpb.HandResponse]) error {
	return errReplaced
}

// Seal refuses a list of blocks.
func (*Custodian) Seal(context.Context, *peerpb.SealRequest) (*peerpb.SealResponse, error) {
	return nil, errReplaced
}
