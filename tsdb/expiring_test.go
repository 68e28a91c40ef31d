package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestExpiriesAreReportedBeforeTheDeletion(t *testing.T) {
	var b *spaceBed
	var end int64
	b = newSpaceBed(t, func(c *Config) {
		c.Bucket.(*fakeBucket).expiring = func(ends map[Key]int64) {
			if end == 0 {
				require.Len(t, b.archived(globex), 4)
			}
			end = max(end, ends[globex])
		}
	})
	b.SetTenants([]Settings{{Key: globex, Retention: time.Hour}}, nil)
	b.retainAll(t.Context())
	require.Zero(t, end)

	b.clock.advance(2 * time.Hour)
	b.retainAll(t.Context())
	require.Empty(t, held(t, b.DB, globex))
	require.Greater(t, end, minuteOfBed(4), "the newest block is never archived")
}
