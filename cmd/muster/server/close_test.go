package server

import (
	"log/slog"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ring"
)

// Writes that are still in flight to other replicas when a node stops are recorded as missed by
// those replicas. Close must save that record, so that the samples are repaired later.
func TestWhatOthersMissAtTheEndIsSaved(t *testing.T) {
	any := "127.0.0.1:0"
	n, err := New(Config{
		Name: "n1", DataDir: t.TempDir(), Advertise: "127.0.0.1", Write: any, HTTP: any, GRPC: any, Peer: any,
		BlockDuration: 2 * time.Hour, StoreTLS: StoreTLS{Mode: "off"}, Version: "test", Log: slog.New(slog.DiscardHandler),
	})
	require.NoError(t, err)
	n.missed.Add(7, slices.Values([]int64{29_700_123}), ring.Period{Begin: 1, End: 2})
	require.NoError(t, n.Close())
	text, err := os.ReadFile(n.DataDir.Join("compared.json"))
	require.NoError(t, err)
	require.Contains(t, string(text), "29700123")
}
