package prom

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestCheckCompleteAsksWhetherASilentNodeIsMissed(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		asked, silent, other := b.members[0], b.members[1], b.members[2]
		since := base.Add(-time.Hour)
		require.NoError(t, asked.api.CheckComplete(t.Context(), since))
		silent.Stop()
		require.NoError(t, asked.api.CheckComplete(t.Context(), since), "the other two have every sample")
		other.status = gap(ms(2*time.Minute), ms(time.Minute))
		require.ErrorContains(t, asked.api.CheckComplete(t.Context(), since), silent.Name)
	})
}
