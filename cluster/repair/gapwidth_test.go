package repair

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestADamagedBlockComparesOnlyItsTenant(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2 := b.nodes[0], b.nodes[1]
		b.AddTenant("other")
		b.write(0, time.Now().Add(-10*time.Minute), 60)
		require.NoError(t, n2.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
		require.NoError(t, err)
		require.Len(t, blocks, 1)
		require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "chunks", "000001"), 100))
		require.ErrorIs(t, n2.DB.CheckBlock(t.Context(), b.key, blocks[0].ULID), blockdir.ErrDamaged)

		var mu sync.Mutex
		compared, server := map[string]bool{}, b.server(n1)
		b.serve(n1, stubDigests{server, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			mu.Lock()
			defer mu.Unlock()
			for _, k := range r.GetTenants() {
				compared[k.GetTenant()] = true
			}
			return server.Digests(r, stream)
		}})
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		b.requireCopies(1, 60)
		require.Empty(t, n2.DB.Gaps().Of(b.key))
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, map[string]bool{"acme": true}, compared)
	})
}
