package usage

import (
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheStatusOfATenantInvolvesOnlyItsNodes(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 5)
		key := b.AddTenant("small")
		b.Apply(&clusterpb.PutTenant{Id: "small", Spec: &clusterpb.TenantSpec{Shards: new(int64(1))}})
		b.write(key, "up", 0, 30)
		var own []*member
		for _, m := range b.nodes {
			if slices.Contains(b.Replicas(key, labels.EmptyLabels()), m.Store) {
				own = append(own, m)
			} else {
				b.down[m.Name] = true
			}
		}
		status, missing, err := own[0].status(t.Context(), "small", 10, true)
		require.NoError(t, err)
		require.EqualValues(t, 30, status.HeadStats.NumSeries)
		require.Empty(t, missing)

		b.down[own[1].Name] = true
		status, missing, err = own[0].status(t.Context(), "small", 10, true)
		require.NoError(t, err)
		require.EqualValues(t, 30, status.HeadStats.NumSeries)
		require.Equal(t, []string{own[1].Name}, missing)
	})
}
