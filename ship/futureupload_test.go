package ship_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// A block that was uploaded while the clock was ahead must become deletable after the clock is
// corrected. Such uploads are likely, because a forward clock jump triggers a head compaction.
func TestABlockUploadedWhileTheClockWasAheadBecomesSafe(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src, now := b.Sources[0], time.Now()
	id := shiptest.WriteBlock(t, src.Dir, 0, 3)
	b.Shipper.Config().Now = func() time.Time { return now.AddDate(10, 0, 0) }
	require.Equal(t, 1, b.Sync(t))

	b.Shipper.Config().Now = func() time.Time { return now }
	ledger := retention{b.Ledger, b.Shipper.Config().Now}
	for range 3 {
		now = now.Add(24 * time.Hour)
		b.Sync(t)
		ledger.mayDelete(src.Tenant, src.Incarnation, id)
	}
	require.True(t, ledger.mayDelete(src.Tenant, src.Incarnation, id), "three days after the upload, the retention still may not delete the block")
}

func TestAnUploadWhileTheClockWasAheadHidesNoLaterLoss(t *testing.T) {
	now := time.Now()
	past, future := now.Add(-time.Hour), now.AddDate(10, 0, 0)
	repeated := func(at time.Time) []ship.RepeatedPart {
		return []ship.RepeatedPart{{layout.Part{MinTime: 0, MaxTime: 2 * shiptest.Hour}, at.UnixMilli()}}
	}
	for name, c := range map[string]struct {
		entry ship.Entry
		waits bool
	}{
		"repeated in the future":  {ship.Entry{Uploaded: past, Repeated: repeated(future)}, true},
		"uploaded in the future":  {ship.Entry{Uploaded: future}, true},
		"repeated after the loss": {ship.Entry{Uploaded: past, Repeated: repeated(now)}, false},
		"uploaded after the loss": {ship.Entry{Uploaded: now}, false},
	} {
		t.Run(name, func(t *testing.T) {
			b := shiptest.NewBed(t, "a")
			src, e := b.Sources[0], c.entry
			e.Tenant = src.Tenant
			e.Incarnation = src.Incarnation
			e.Block = shiptest.WriteBlock(t, src.Dir, 0, 3)
			require.NoError(t, b.Ledger.Record(e))
			b.Shipper.Config().Now = func() time.Time { return now }
			require.Zero(t, b.Sync(t))

			lost := catalogue.Loss{Block: catalogue.Block{Owner: src.Incarnation, MaxTime: shiptest.Hour}, NoticedMs: now.UnixMilli() - 1}
			listed := catalogue.New(catalogue.Header{Losses: map[string][]catalogue.Loss{"a": {lost}}}, nil)
			require.NoError(t, b.Shipper.ApplyLosses(listed))
			require.Equal(t, c.waits, b.Sync(t) == 1)
			require.NoError(t, b.Shipper.ApplyLosses(listed))
			require.Zero(t, b.Sync(t), "a loss is uploaded once")
		})
	}
}
