package rollout

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// deletionVersion is the cluster version from which series can be deleted.
const deletionVersion = 6

const allSeries = `{__name__=~".+"}`

// checkDeletionRefused checks that an upgraded node refuses a deletion while other nodes run a release
// that would return the deleted samples.
func (u *upgrade) checkDeletionRefused(ctx context.Context, n *fleet.Node) {
	if u.version >= deletionVersion {
		return
	}
	_, err := n.CLI(ctx, "series", "delete", "--tenant", loaded[0], allSeries)
	if want := fmt.Sprint("needs cluster version ", deletionVersion); err == nil || !strings.Contains(err.Error(), want) {
		u.Found("a deletion on %s, while other nodes run %s: got the error %v, want %q", n.Name, u.Release.Name, err, want)
	}
}

// checkDeletion deletes a tenant's samples, checks that no node returns them, and undoes the deletion.
// The caller counts the samples afterwards.
func (u *upgrade) checkDeletion(ctx context.Context) error {
	first, tenant, at := u.Fleet.Nodes[0], loaded[0], time.Now()
	count := func(n *fleet.Node) (series int64, err error) {
		err = fleet.AwaitWithin(ctx, retryTimeout, 200*time.Millisecond, func(ctx context.Context) (err error) {
			series, err = n.Sum(ctx, tenant, "count(last_over_time("+allSeries+"[1d])) or vector(0)", at)
			return err
		})
		return series, err
	}
	if series, err := count(first); err != nil {
		return err
	} else if series == 0 {
		u.Found("tenant %s has no series: the deletion was not tested", tenant)
	}
	var deletion struct{ ID uint64 }
	if err := first.CLIJSON(ctx, &deletion, "series", "delete", "--tenant", tenant, allSeries); err != nil {
		return fmt.Errorf("delete the series of tenant %s: %w", tenant, err)
	}
	for _, n := range u.Fleet.Nodes {
		if series, err := count(n); err != nil {
			return err
		} else if series > 0 {
			u.Found("%s returns %d deleted series of tenant %s", n.Name, series, tenant)
		}
	}
	_, err := first.CLI(ctx, "series", "undelete", "--tenant", tenant, fmt.Sprint(deletion.ID))
	return err
}
