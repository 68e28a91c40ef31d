package bucketadmin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
)

// checkClaim returns an error unless the cluster may change the bucket in the given way.
func (h *handlers) checkClaim(ctx context.Context, access claim.Access) error {
	err := h.Claim.Check(ctx, access)
	if claim.IsRefusal(err) {
		return admin.Conflict(err.Error(), "see `muster cluster status`; after a real recovery or upgrade, `muster bucket take-over` ends the wait")
	}
	return err
}

func (h *handlers) takeOver(r *http.Request) (any, error) {
	dry, err := admin.IsDryRun(r)
	if err != nil {
		return nil, err
	}
	_, err = h.confirmedState(r.Context())
	switch {
	case err != nil:
		return nil, err
	case h.Claim == nil:
		return nil, admin.Conflict(h.Node+" has no bucket to take over", "start the nodes with --objstore.config-file")
	}
	if err := h.checkSameBucket(); err != nil {
		return nil, err
	}
	other, err := h.Claim.TakeOver(r.Context(), admin.CommandOf(r), dry)
	if claim.IsRefusal(err) {
		return nil, admin.Conflict(err.Error(), "see `muster cluster status`, and repeat the command")
	}
	out := admin.TakeOver{Other: other.GetRenewal(), OtherAlive: other.GetAlive(), DryRun: dry}
	listed := cmp.Or(h.Catalogue.Latest(), &catalogue.Catalogue{})
	for i := range listed.Blocks {
		if listed.IsCopy(listed.Blocks[i].Mark.Author) {
			out.Marks++
		}
	}
	if err == nil && !dry {
		h.awaitListing(r.Context())
	}
	return out, err
}

// maxListingWait limits the time for which a take-over waits for a large or slow bucket.
const maxListingWait = 10 * time.Second

// awaitListing lets the next queries include the other instance's last uploads. After an error, the listing that
// follows every take-over does so.
func (h *handlers) awaitListing(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxListingWait)
	defer cancel()
	if h.Cleaner.Relist(ctx, "") == nil {
		_ = h.spreadCatalogue(ctx)
	}
}
