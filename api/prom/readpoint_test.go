package prom

import (
	"context"
	"net/http"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestAShortTimeoutDoesNotAffectOtherTenants(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		b.write(b.AddTenant("b"), labels.FromStrings("__name__", "m"), sample{ms(0), 1})
		cfg := b.members[0].api.cfg
		slow := true
		asked := false
		cfg.ReadPoint = func(ctx context.Context) (uint64, error) {
			if slow {
				asked = true
				<-ctx.Done()
				return 0, ctx.Err()
			}
			return b.State().Revision(), nil
		}
		api := New(cfg)
		got := ask(t, api.Tenant("a"), "query", instant("m", "timeout", "1ms"))
		require.NotEqual(t, http.StatusOK, got.code)
		require.True(t, asked)
		slow = false
		ask(t, api.Tenant("b"), "query", instant("m")).requireComplete(t)
	})
}
