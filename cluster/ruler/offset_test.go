package ruler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func withTenantOffset(offset time.Duration) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{QueryOffsetMs: new(offset.Milliseconds())}}}
}

func TestGroupsWithoutAnOffsetFollowTheTenants(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		const interval = 10 * time.Second
		requireAge := func(metric string, want time.Duration) {
			all := b.samples(metric)
			age := time.Since(time.UnixMilli(all[len(all)-1].T))
			require.GreaterOrEqual(t, age, want, metric)
			require.LessOrEqual(t, age, want+interval, metric)
		}
		b.putFile("a", `groups:
- {name: default, interval: 10s, rules: [{record: default, expr: time()}]}
- {name: own, interval: 10s, query_offset: 1m, rules: [{record: own, expr: time()}]}`)
		runUntil(2 * time.Minute)
		requireAge("default", state.DefaultQueryOffset)
		for i, offset := range []time.Duration{0, 2 * time.Minute} {
			b.apply(withTenantOffset(offset))
			runUntil(time.Duration(i+1) * 5 * time.Minute)
			requireAge("default", offset)
			requireAge("own", time.Minute)
		}
	})
}
