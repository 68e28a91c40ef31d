package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAWriteCreatesNoTenantThatIsNotWanted checks the cases in which a write must not create its
// tenant: the tenant was deleted, max_tenants is reached, or auto_create_tenants is off. The sender
// must get a 403, so that it drops the samples.
func TestAWriteCreatesNoTenantThatIsNotWanted(t *testing.T) {
	t.Parallel()
	onCluster(t, aWriteCreatesNoTenantThatIsNotWanted)
}

func aWriteCreatesNoTenantThatIsNotWanted(t *testing.T, b *bed) {
	last := len(b.nodes) - 1
	now := time.Now().UnixMilli()
	raw := func() []byte { now++; return snappy.Encode(nil, body(batch("m", 3, now)...)) }
	forbidden := func(tenant, says string) {
		t.Helper()
		status, text := b.verdict(last, tenant, raw())
		require.Equal(t, 403, status, text)
		require.Contains(t, text, says)
		_, _, code := b.try(0, "tenant", "show", tenant)
		require.NotZero(t, code, "%s is there", tenant)
	}
	b.write(0, "gone", batch("m", 3, now)...)
	b.cli(0, "tenant", "delete", "gone")
	forbidden("gone", "was deleted")
	forbidden("gone", "was deleted") // a second attempt is refused too

	b.cli(0, "settings", "set", "max_tenants=1")
	b.write(0, "last", batch("m", 3, now)...)
	forbidden("one-too-many", "max_tenants")

	b.cli(0, "settings", "set", "max_tenants=100", "auto_create_tenants=false")
	testkit.Eventually(b.t, "the setting is seen", func() error {
		if status, text := b.post(last, "stranger", raw()); status != 403 {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
	forbidden("stranger", "does not exist")
	b.write(0, "last", batch("m", 3, now+1)...) // existing tenants can still write

	b.cli(0, "tenant", "create", "gone")
	b.write(0, "gone", batch("m", 3, now+2)...)
}
