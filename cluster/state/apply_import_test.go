package state

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAnImportsEventNeedsTheSameTenant(t *testing.T) {
	h := deletingCluster(t)
	start := &clusterpb.RecordImport{Tenant: "a", Incarnation: h.state.Tenant("a").GetIncarnation()}
	h.do(&clusterpb.RaiseVersion{Version: 7})
	h.do(start)
	number := h.state.Revision()
	require.Equal(t, fmt.Sprint("import ", number), h.state.Event(number).GetDetail())
	start.Incarnation++
	_, result := h.state.Apply(number+1, command(start))
	require.Contains(t, result.Refusal.GetMessage(), "created again")
}
