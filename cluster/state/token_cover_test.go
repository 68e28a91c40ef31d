package state

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestATokenCoversAThousandTenants(t *testing.T) {
	h := newDeletionCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: 7})
	token := &clusterpb.TenantToken{Id: "wide", Hash: hashOf("wide")}
	for i := range maxCoveredTenants + 1 {
		h.do(&clusterpb.PutTenant{Id: fmt.Sprint("t", i)})
		token.Also = append(token.Also, &clusterpb.CoveredTenant{Id: fmt.Sprint("t", i)})
	}
	create := &clusterpb.CreateTenantToken{Tenant: "a", Token: token}
	h.do(&clusterpb.RaiseVersion{Version: 8})

	h.refused(clusterpb.Refusal_INVALID, "also", create)
	token.Also = token.Also[1:]
	h.do(create)
	stored := TenantToken(h.state.Tenant("a"), "wide")
	require.Len(t, AlsoCovered(h.state, stored), maxCoveredTenants)
	require.False(t, AlsoCovers(stored, h.state.Tenant("t0")))
	require.False(t, AlsoCovers(stored, nil))
	checkSound(t, h.state)
}
