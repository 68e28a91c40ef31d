package account

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMisleadingMetricsExpireAndAreBounded(t *testing.T) {
	now := time.Now()
	a := New(Config{Now: func() time.Time { return now }}, nil)
	for i := range 2 * maxLosingTenants {
		a.Misleading(fmt.Sprint("t", i), "orders", "")
	}
	deltas, scopes := a.MisleadingMetrics(2 * maxLosingTenants)
	require.Len(t, deltas, maxLosingTenants)
	require.Empty(t, scopes)
	now = now.Add(exampleAge + time.Second)
	a.Misleading("t7", "visits", "")
	deltas, _ = a.MisleadingMetrics(10)
	require.Len(t, deltas, 1)
	require.Equal(t, "visits", deltas[0].GetMetric())
}
