package reports

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// expiringQuery requests the count and size of a member's blocks that end before BeforeMs.
type expiringQuery struct {
	// Tenant is the tenant ID, or "" for all tenants that use the default retention.
	Tenant   string `json:"tenant"`
	BeforeMs int64  `json:"before_ms"`
}

// expiringTimeout is long enough for a member to measure the blocks of thousands of tenants.
const expiringTimeout = 8 * time.Second

// NewExpiring returns a function that sums, over all members, the blocks that a shorter
// retention would delete.
func NewExpiring(group *fanout.Group, current func() *state.State, usage tsdb.Usage) func(context.Context, string, int64) admin.Expiring {
	question := fanout.Handle(group, "expiring", func(ctx context.Context, q expiringQuery) (admin.Expiring, error) {
		return localExpiring(ctx, current(), usage, q)
	}).Within(expiringTimeout)
	return func(ctx context.Context, tenant string, beforeMs int64) (sum admin.Expiring) {
		answers, missing := question.DoAll(ctx, expiringQuery{tenant, beforeMs})
		for _, a := range answers {
			sum.Blocks += a.Body.Blocks
			sum.Bytes += a.Body.Bytes
			sum.NotInBucket += a.Body.NotInBucket
		}
		sum.Unmeasured = missing
		return sum
	}
}

// localExpiring sums the blocks on this node that match the query.
func localExpiring(ctx context.Context, st *state.State, usage tsdb.Usage, q expiringQuery) (sum admin.Expiring, _ error) {
	add := func(t *clusterpb.Tenant) {
		use := usage.EndingBefore(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}, q.BeforeMs)
		sum.Blocks += use.Blocks
		sum.Bytes += use.Bytes
		sum.NotInBucket += use.Blocks - use.Uploaded
	}
	if q.Tenant != "" {
		add(st.Tenant(q.Tenant))
		return sum, nil
	}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if spec := t.GetSpec(); spec == nil || spec.RetentionMs == nil {
			add(t)
		}
		return ctx.Err() == nil
	})
	return sum, ctx.Err()
}

// NewExpiringInBucket returns a function that asks the members how many blocks in the bucket end at
// or before each tenant's limit. Only the member that counts the bucket has a result; on the others,
// the local function returns nil.
func NewExpiringInBucket(group *fanout.Group, local func(limits map[string]int64) *admin.BucketBlocks) func(context.Context, map[string]int64) *admin.BucketBlocks {
	question := fanout.Handle(group, "expiring-in-bucket", func(_ context.Context, limits map[string]int64) (*admin.BucketBlocks, error) {
		return local(limits), nil
	})
	return func(ctx context.Context, limits map[string]int64) *admin.BucketBlocks {
		answers, _ := question.DoAll(ctx, limits)
		for _, a := range answers {
			if a.Body != nil {
				return a.Body
			}
		}
		return nil
	}
}
