package ruler

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestOnlyAnOutageOfAllSourcesIsAGap(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.apply(&clusterpb.PutTenant{Id: "ops", Spec: &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{Also: []string{"*"}}}})
		key := Key{Tenant: "ops", Incarnation: b.control.State().Tenant("ops").GetIncarnation()}
		w := &worker{Ruler: b.ruler, key: key, tenant: &tenantCache{}}
		isGapAfterWritesOf := func(tenants ...string) bool {
			for range 18 {
				for _, id := range tenants {
					b.arrivals.Stored(id, time.Now().UnixMilli())
				}
				time.Sleep(10 * time.Second)
			}
			return w.arrivals().Gap.Lasts(time.Now())
		}
		require.False(t, isGapAfterWritesOf("a", "b"))
		require.False(t, isGapAfterWritesOf("b"), "one team is late")
		require.True(t, isGapAfterWritesOf())

		for _, id := range []string{"b", "ops"} {
			b.arrivals.Unwritten(id)
			time.Sleep(5 * time.Second)
			require.Equal(t, id == "ops", w.arrivals().Unwritten.Lasts(time.Now()))
		}
	})
}
