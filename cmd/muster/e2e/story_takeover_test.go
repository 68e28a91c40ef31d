package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// readsBucket reports whether node i reads the bucket for the last day of the metric old.
func (b *historyBed) readsBucket(i int) bool {
	address := "http://" + b.nodes[i].cfg.Write + "/api/v1/query?query=sum(count_over_time(old[1d]))"
	a, err := fleet.Ask(b.t.Context(), b.client, http.MethodGet, address, map[string]string{"THANOS-TENANT": "a"}, nil)
	require.NoError(b.t, err)
	require.Equal(b.t, http.StatusOK, a.Status)
	return strings.Contains(string(a.Body), "bucket")
}

// uploadOn uploads 50 samples of the given age from some nodes.
func (b *historyBed) uploadOn(age time.Duration, nodes ...int) {
	before := len(b.blocksWith("meta.json"))
	b.write(nodes[0], "a", batch("old", 50, time.Now().Add(-age).UnixMilli())...)
	time.Sleep(time.Second)
	for _, i := range nodes {
		require.NoError(b.t, b.nodes[i].node.TSDB.Cut(b.t.Context(), b.keyOf(i, "a")))
	}
	b.await("the block is uploaded", func() bool {
		_, err := b.nodes[nodes[0]].node.Bucket.Shipper.Sync(b.t.Context())
		return err == nil && len(b.blocksWith("meta.json")) > before
	})
}

func TestInstancesReadEachOthersUploads(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.upload(5 * time.Hour)
		clone := b.cloneDirectory()
		b.start(clone)
		b.awaitListing()
		require.False(t, b.readsBucket(clone))
		b.uploadOn(8*time.Hour, 0)
		b.cli(clone, "bucket", "take-over")
		require.Equal(t, "100 complete", b.result(clone))
		require.True(t, b.readsBucket(clone))
		require.False(t, b.readsBucket(0))

		b.uploadOn(11*time.Hour, clone)
		b.awaitListing()
		require.Equal(t, "150 complete", b.result(0))
		b.stop(clone)
		b.cli(0, "bucket", "take-over")
		b.stop(0)
		b.start(0)
		b.awaitListing()
		require.Equal(t, "150 complete", b.result(0))
	})
}

func TestMembersDoNotReadEachOthersUploads(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		b.upload(5 * time.Hour)
		b.stop(2)
		b.uploadOn(8*time.Hour, 0, 1)
		b.stop(0)
		b.start(2)
		b.awaitListing()
		for _, i := range []int{1, 2} {
			require.Equal(t, "100 complete", b.result(i))
			require.False(t, b.readsBucket(i))
		}
	})
}
