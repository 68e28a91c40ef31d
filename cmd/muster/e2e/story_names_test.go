package e2e

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestOnlyOlderBlocksCauseWarningsAboutWrittenNames(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, now := t.TempDir(), time.Now().UnixMilli()
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir)
		})
		b.write(0, "a", sample{labels.FromStrings("__name__", "m", "exported_tenant_id", "x"), now, 5})
		b.cutAndShip("a")
		b.relist()
		bucket, err := filesystem.NewBucket(dir)
		require.NoError(t, err)
		b.cli(0, "settings", "set", "history=off") // the added blocks have only a meta.json
		add := func(id ulid.ULID) {
			apitest.Block{ID: id, External: labels.FromStrings("tenant_id", "a"), MinTime: now, MaxTime: now + 1}.UploadMeta(t, bucket)
			time.Sleep(time.Second)
			b.relist()
		}
		const selector = `m{exported_tenant_id="x"}`
		require.Empty(t, b.querierWarnings())
		require.Empty(t, b.seriesDelete(0, selector, "--dry-run").Warnings)

		add(ulid.Make())
		require.Empty(t, b.querierWarnings())
		require.Empty(t, b.seriesDelete(0, "m", "--dry-run").Warnings)
		_, msg, _ := b.try(0, "series", "delete", "-t", "a", selector, "--dry-run")
		require.Contains(t, msg, "hides both forms")

		add(catalogue.WithForm(ulid.Make(), exported.Marked))
		require.Contains(t, b.querierWarnings(), "--query.replica-label="+exported.Mark)
		warnings := b.seriesDelete(0, selector).Warnings
		require.Len(t, warnings, 2)
		require.Contains(t, warnings[0], "hides both forms")
		require.Contains(t, warnings[1], "the bucket was not searched")
	})
}

// querierWarnings returns the first node's warnings to a Querier with the flags of release 0.4.0.
func (b *bed) querierWarnings() (all string) {
	conn, err := dialGRPC(b.nodes[0].cfg.GRPC, insecure.NewCredentials())
	require.NoError(b.t, err)
	defer conn.Close()
	stream, err := storepb.NewStoreClient(conn).Series(b.t.Context(), &storepb.SeriesRequest{
		MaxTime: 1 << 60, WithoutReplicaLabels: []string{"receive_replica"}, Matchers: []*storepb.LabelMatcher{{Name: "__name__", Value: "m"}},
	})
	for err == nil {
		var resp *storepb.SeriesResponse
		resp, err = stream.Recv()
		all += resp.GetWarning()
	}
	require.ErrorIs(b.t, err, io.EOF)
	return all
}
