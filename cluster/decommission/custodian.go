package decommission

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

// Propose submits a change to the control state; see cluster.Node.Propose.
type Propose func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)

// CustodianConfig configures a Custodian. Store, State and Adopted are required.
type CustodianConfig struct {
	// Store is the ID of this node's own store.
	Store [16]byte
	State func() *state.State
	// Propose is used to stop keeping a departed node's store once it is no longer needed. If
	// Propose is nil, such stores are kept. Setting it also requires Health and Now.
	Propose Propose
	Health  func() []*clusterpb.Health
	Now     func() time.Time
	// Current reports whether a leader has confirmed the control state since this node started.
	// Nothing is removed until then. If it is nil, the state counts as confirmed.
	Current func() bool
	// DiskFull reports whether this node is refusing samples because its disk is full. Optional.
	DiskFull func() bool
	// Every is how often expired blocks are removed. Default 1m.
	Every time.Duration
	Log   *slog.Logger
}

// Custodian serves reads from the blocks of departed nodes that an older release handed to this
// node, until those blocks have been copied.
type Custodian struct {
	peerpb.UnimplementedCustodyServer
	*adopted.Stores

	cfg CustodianConfig
	log *slog.Logger
}

// NewCustodian returns a Custodian that keeps its blocks in stores. cfg.Log may be nil.
func NewCustodian(stores *adopted.Stores, cfg CustodianConfig) *Custodian {
	if cfg.Current == nil {
		cfg.Current = func() bool { return true }
	}
	cfg.Every = cmp.Or(cfg.Every, time.Minute)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	return &Custodian{Stores: stores, cfg: cfg, log: cfg.Log}
}

// Register adds the service to the gRPC server of the cluster port.
func (t *Custodian) Register(to grpc.ServiceRegistrar) { peerpb.RegisterCustodyServer(to, t) }

// Answering returns the departed nodes' stores for which this node serves reads: those that it is
// assigned to keep and of which it has all blocks.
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

// storeNumber returns the number of the store with the given ID, or 0 if it is not in the control
// state.
func storeNumber(st *state.State, id [16]byte) ring.Store {
	return ring.Store(st.StoreByID(id[:]).GetNumber())
}

// errReplaced is returned to a node of an older release that tries to hand over its blocks.
var errReplaced = status.Error(codes.FailedPrecondition, "this release removes nodes by copying their samples: upgrade all nodes, including the node that is being removed")

// Hand rejects a block handover from an older release.
func (*Custodian) Hand(grpc.BidiStreamingServer[peerpb.HandRequest, peerpb.HandResponse]) error {
	return errReplaced
}

// Seal rejects the final block list of a handover from an older release.
func (*Custodian) Seal(context.Context, *peerpb.SealRequest) (*peerpb.SealResponse, error) {
	return nil, errReplaced
}
