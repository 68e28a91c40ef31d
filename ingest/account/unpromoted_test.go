package account

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestUnpromotedAttributesExpireAndAreBounded(t *testing.T) {
	now := time.Now()
	a := New(Config{Now: func() time.Time { return now }}, nil)
	a.Unpromoted("a", []string{"host.name", "container.id"})
	now = now.Add(unpromotedAge)
	a.Unpromoted("a", []string{"host.name"})
	require.Equal(t, []string{"container.id", "host.name"}, a.UnpromotedAttributes(1)[0].GetAttributes())
	now = now.Add(time.Second)
	require.Equal(t, []string{"host.name"}, a.UnpromotedAttributes(1)[0].GetAttributes())

	for i := range 2 * maxLosingTenants {
		a.Unpromoted(fmt.Sprint("t", i), []string{"host.name"})
	}
	require.Len(t, a.UnpromotedAttributes(10), 10)
	require.Len(t, a.UnpromotedAttributes(2*maxLosingTenants), maxLosingTenants)
	now = now.Add(unpromotedAge + time.Second)
	require.Empty(t, a.UnpromotedAttributes(10))
}

func TestMisleadingMetricsExpireAndAreBounded(t *testing.T) {
	now := time.Now()
	a := New(Config{Now: func() time.Time { return now }}, nil)
	for i := range 2 * maxLosingTenants {
		a.Misleading(fmt.Sprint("t", i), "orders", "")
	}
	deltas, scopes := a.MisleadingMetrics(2 * maxLosingTenants)
	require.Len(t, deltas, maxLosingTenants)
	require.Empty(t, scopes)
	now = now.Add(unpromotedAge + time.Second)
	a.Misleading("t7", "visits", "")
	deltas, _ = a.MisleadingMetrics(10)
	require.Len(t, deltas, 1)
	require.Equal(t, "visits", deltas[0].GetMetric())
}
