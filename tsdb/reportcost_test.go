package tsdb

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each change of the control state triggers a heartbeat, which lists damaged blocks. If that
// visited every tenant, creating n tenants would take O(n²) time.
func TestListingDamageDoesNotVisitHealthyTenants(t *testing.T) {
	d := New(Config{Dir: t.TempDir()})
	defer d.Close()
	key := Key{Tenant: "a", Incarnation: 1}
	d.SetTenants([]Settings{{Key: key}}, nil)
	healthy := d.tenants["a"]
	d.tenants["a"] = nil // any access to this tenant now panics
	defer func() { d.tenants["a"] = healthy }()
	require.NotPanics(t, func() { require.Empty(t, d.DamagedBlocks()) })
	require.NotPanics(t, func() { require.Empty(t, d.ClosedTenants()) })
}
