package ship

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A block that was uploaded while the clock was ahead must become deletable after the clock is
// corrected. Such uploads are likely, because a forward clock jump triggers a head compaction.
func TestABlockUploadedWhileTheClockWasAheadBecomesSafe(t *testing.T) {
	b := newBed(t, "a")
	src, now := b.sources[0], time.Now()
	id := writeBlock(t, src.Dir, 0, 3)
	b.shipper.cfg.Now = func() time.Time { return now.AddDate(10, 0, 0) }
	require.Equal(t, 1, b.sync(t))

	b.shipper.cfg.Now = func() time.Time { return now }
	ledger := DelayedLedger{Ledger: b.ledger, Now: b.shipper.cfg.Now}
	for range 3 {
		now = now.Add(24 * time.Hour)
		b.sync(t)
		ledger.Safe(src.Tenant, src.Incarnation, id)
	}
	require.True(t, ledger.Safe(src.Tenant, src.Incarnation, id), "three days after the upload, the retention still may not delete the block")
}
