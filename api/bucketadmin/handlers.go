// Package bucketadmin serves the admin routes of `muster bucket`. It keeps no state between requests.
package bucketadmin

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/cleaner"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
)

const (
	// importCheckTimeout lets a member load a large catalogue and ask its gateways.
	importCheckTimeout = 20 * time.Second
	// maxRelists limits the listings of one request while the Compactor deletes blocks.
	maxRelists = 5
)

// Cluster is the part of cluster.Node that the handlers use.
type Cluster interface {
	State() *state.State
	ReportedHealth() []*clusterpb.Health
	Barrier(context.Context) (uint64, error)
	Propose(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)
}

// Config holds the dependencies of the handlers.
type Config struct {
	Node    string
	Cluster Cluster
	Members *fanout.Group
	// ReadTimeout bounds the wait for the leader's confirmation of the control state.
	ReadTimeout time.Duration
	// Bucket, Uploads, Claim, Shipper and Catalogue are nil without a bucket, and History if there is no Store Gateway either.
	Bucket    *ship.MonitoredBucket
	Uploads   *layout.Uploads
	Claim     *claim.Keeper
	Shipper   *ship.Shipper
	Catalogue *catalogue.Cache
	History   *history.Client
	Cleaner   *cleaner.Cleaner
	// ConfirmUpload checks with the leader that a tenant may upload.
	ConfirmUpload func(context.Context, layout.Source) error
	Now           func() time.Time
	Log           *slog.Logger
}

type handlers struct {
	Config
	importer *importer.Importer // nil without a bucket
	check    fanout.Call[importCheck, admin.ImportProgress]
}

// New returns the handlers by route, for admin.Config.Bucket.
func New(cfg Config) map[string]admin.Handler {
	h := &handlers{Config: cfg}
	if cfg.Uploads != nil {
		h.importer = importer.NewImporter(*cfg.Uploads, h.confirm, cfg.Now)
	}
	h.check = fanout.Handle(cfg.Members, "import", h.localProgress).Within(importCheckTimeout)
	routes := map[string]admin.Handler{
		"GET /api/v1/imports/{id}":       h.progress,
		"POST /api/v1/imports/{id}":      h.list,
		admin.ImportBlockRoute:           h.receive,
		"GET /api/v1/imports":            h.imports,
		"POST /api/v1/imports/{id}/runs": h.begin,
		admin.UndoImportRoute:            h.undo,
		admin.TakeOverRoute:              h.takeOver,
		admin.LostBlocksRoute:            h.losses,
		admin.WithdrawLossRoute:          h.withdrawLoss,
		"GET /api/v1/erasures":           h.tenants,
		"POST /api/v1/erasures/{id}":     h.finish,
	}
	for pattern, serve := range routes {
		routes[pattern] = h.unlessHeld(serve)
	}
	return routes
}

// unlessHeld refuses a request while the cluster is held, and its nodes leave the bucket alone.
func (h *handlers) unlessHeld(serve admin.Handler) admin.Handler {
	return func(r *http.Request) (any, error) {
		if reason := h.Cluster.State().HoldReason(); reason != "" {
			return nil, admin.Conflict(reason, "see `muster cluster status`")
		}
		return serve(r)
	}
}

// confirmedState returns a control state that the leader has confirmed.
func (h *handlers) confirmedState(ctx context.Context) (*state.State, error) {
	ctx, cancel := context.WithTimeout(ctx, h.ReadTimeout)
	defer cancel()
	if _, err := h.Cluster.Barrier(ctx); err != nil {
		return nil, err
	}
	return h.Cluster.State(), nil
}

// checkSameBucket returns an error if another member uses a different bucket, and so would miss this node's changes.
func (h *handlers) checkSameBucket() error {
	if node := catalogue.MemberWithOtherBucket(h.Bucket.ID(), h.Cluster.ReportedHealth(), h.Bucket.Markers()); node != "" {
		return admin.Conflict(h.Node+" and "+node+" use different buckets", "see `muster cluster status`, give all nodes the same bucket, and repeat the command")
	}
	return nil
}

// relist publishes a new catalogue and passes it to use. It starts again if either returns layout.ErrRelist.
// Members stop trusting older catalogues for the announced tenant, which may be "".
func (h *handlers) relist(ctx context.Context, announced string, use func(*catalogue.Catalogue) error) (err error) {
	for range maxRelists {
		time.Sleep(time.Millisecond) // members tell listings apart by their time
		err = h.Cleaner.Relist(ctx, announced)
		if err == nil {
			err = use(h.Catalogue.Latest())
		}
		if !errors.Is(err, layout.ErrRelist) {
			break
		}
	}
	return err
}
