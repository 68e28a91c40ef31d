package prom

import (
	"context"
	"errors"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// tenantsAtOnce is the number of tenants that a query across all tenants reads concurrently.
const tenantsAtOnce = 16

// eachTenant calls f concurrently for the tenants in the query's scope that match the matchers. It
// returns an error if the query itself has failed.
func (q *query) eachTenant(ctx context.Context, ms []*labels.Matcher, f func(ctx context.Context, t *clusterpb.Tenant)) error {
	return q.eachOf(ctx, q.tenants(ms), f)
}

// eachOf is like eachTenant, for the given tenants.
func (q *query) eachOf(ctx context.Context, tenants []*clusterpb.Tenant, f func(ctx context.Context, t *clusterpb.Tenant)) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(tenantsAtOnce)
	for _, t := range tenants {
		group.Go(func() error {
			f(ctx, t)
			return errors.Join(ctx.Err(), q.Failure())
		})
	}
	return group.Wait()
}

// fanOut calls the request function concurrently for every member that may hold samples of the
// tenant between mint and maxt. That function returns the stores from which the member read its
// response. fanOut returns the record of the read.
func (q *query) fanOut(ctx context.Context, t *clusterpb.Tenant, mint, maxt int64, request func(node string) (*peerpb.Provenance, error)) *tenantRead {
	tracked, nodes := q.startRead(t, mint, maxt)
	tracked.markUsed()
	var asked sync.WaitGroup
	for _, node := range nodes {
		asked.Go(func() {
			from, err := request(node)
			if err == nil && from == nil {
				err = read.ErrTruncated
			}
			if err != nil {
				q.memberFailed(ctx, node, err)
				return
			}
			q.memberResponded(tracked, node, from)
		})
	}
	asked.Wait()
	return tracked
}
