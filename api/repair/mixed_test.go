package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// A ring without copies for tenants that need none. What is lost there is lost, and says nothing of the
// tenants of the other ring.
func TestARingWithoutCopiesHoldsUpNoGapOfOthers(t *testing.T) { gapStaysOnRingOf(t, 1) }

// With two copies one replica is a quorum, so the other one cannot prove that nothing is lost.
func TestAGapStaysDeclaredWithTwoCopies(t *testing.T) { gapStaysOnRingOf(t, 2) }

func gapStaysOnRingOf(t *testing.T, copies uint32) {
	t.Helper()
	b := newTestCluster(t, 3)
	b.Apply(&clusterpb.PutRing{Name: "few", Tenants: []string{"dev"}, ReplicationFactor: copies, Slots: 16})
	dev := tsdb.Key{Tenant: "dev", Incarnation: b.PutTenant("dev")}
	for _, p := range b.nodes {
		p.db.SetTenants([]tsdb.Settings{{Key: dev}}, nil)
	}
	n2, from := b.nodes[1], time.Now().Add(-10*time.Minute)
	for i := range series {
		b.write(i, from, 60, "n2")
	}
	require.NoError(t, n2.db.Gaps().Declare(from, from.Add(time.Minute)))
	require.NoError(t, n2.healer.fillGaps(t.Context()))
	b.requireCopies(series, 60)
	require.Empty(t, n2.db.Status(b.key).Gaps)
	require.Len(t, n2.db.Status(dev).Gaps, 1)
}
