package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func TestTheSignatureInAStoreGatewaysErrorReachesNoTenant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir := t.TempDir()
		g := apitest.NewGateway(t, receiverBlock(t, dir, "a", time.Now().Add(-48*time.Hour)))
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.Bucket = bucketConfig(dir)
			c.StoreGateway.Shards = [][]string{{g.Address}}
		})
		b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...)
		b.shows(0, "111", "query", "-t", "a", "count_over_time(old[3d]) * 111")
		const text = `Get "https://bucket/index?sp=r&sig=hunter2": EOF`
		for _, fault := range []func(context.Context) (string, error){
			func(context.Context) (string, error) { return text, nil },
			func(context.Context) (string, error) { return "", status.Error(codes.Aborted, text) },
		} {
			g.SetFault(fault)
			_, body := b.tenantQuery(0, "old[4d]", "THANOS-TENANT", "a")
			require.Contains(t, body, "sig=xxxxx")
			require.NotContains(t, body, "hunter2")
		}
	})
}
