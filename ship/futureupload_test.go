package ship

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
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

func TestAnUploadWhileTheClockWasAheadHidesNoLaterLoss(t *testing.T) {
	now := time.Now()
	past, future := now.Add(-time.Hour), now.AddDate(10, 0, 0)
	repeated := func(at time.Time) []RepeatedPart { return []RepeatedPart{{Part{0, 2 * hour}, at.UnixMilli()}} }
	for name, c := range map[string]struct {
		entry Entry
		waits bool
	}{
		"repeated in the future":  {Entry{Uploaded: past, Repeated: repeated(future)}, true},
		"uploaded in the future":  {Entry{Uploaded: future}, true},
		"repeated after the loss": {Entry{Uploaded: past, Repeated: repeated(now)}, false},
		"uploaded after the loss": {Entry{Uploaded: now}, false},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, "a")
			src, e := b.sources[0], c.entry
			e.Tenant = src.Tenant
			e.Incarnation = src.Incarnation
			e.Block = writeBlock(t, src.Dir, 0, 3)
			require.NoError(t, b.ledger.Record(e))
			b.shipper.cfg.Now = func() time.Time { return now }
			require.Zero(t, b.sync(t))

			lost := catalogue.Loss{Block: catalogue.Block{Owner: src.Incarnation, MaxTime: hour}, NoticedMs: now.UnixMilli() - 1}
			listed := catalogue.New(catalogue.Header{Losses: map[string][]catalogue.Loss{"a": {lost}}}, nil)
			require.NoError(t, b.shipper.applyLosses(listed))
			require.Equal(t, c.waits, b.sync(t) == 1)
			require.NoError(t, b.shipper.applyLosses(listed))
			require.Zero(t, b.sync(t), "a loss is uploaded once")
		})
	}
}
