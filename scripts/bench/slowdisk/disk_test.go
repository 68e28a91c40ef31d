package slowdisk

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSyncsQueueOnlyBeyondTheRate(t *testing.T) {
	d, now := Disk{Latency: 7 * time.Millisecond, PerSecond: 100}, time.Unix(1000, 0)
	for _, want := range []time.Duration{7, 17, 27} {
		require.Equal(t, want*time.Millisecond, d.complete(now).Sub(now))
	}
	now = now.Add(time.Second)
	require.Equal(t, d.Latency, d.complete(now).Sub(now))
}
