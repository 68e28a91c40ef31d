package ship_test

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestALossExtendsTheLocalRetentionOnlyOnce(t *testing.T) {
	dir := t.TempDir()
	block := shiptest.WriteSeries(t, dir, 0, []labels.Labels{labels.FromStrings("__name__", "up")}, func(int, int) float64 { return 1 })
	ledger, err := ship.OpenLedger(t.TempDir())
	require.NoError(t, err)
	defer ledger.Close()
	now := time.Now()
	clock := func() time.Time { return now }
	s := ship.New(ship.Config{Ledger: ledger, Now: clock})
	s.KeepStates([]layout.Source{{Tenant: "a", Incarnation: 1, Dir: dir}})
	mayExpire := func() bool { return retention{ledger, clock}.mayDelete("a", 1, block) }
	for losses := range 2 {
		require.NoError(t, s.MarkShipped(ship.Notice{layout.Window{Tenant: "a", Incarnation: 1, MaxTime: 2 * shiptest.Hour}, s.BucketID(), []ulid.ULID{block}, nil}))
		require.False(t, mayExpire())
		now = now.Add(copies.KeepAfterUpload)
		require.True(t, mayExpire())

		lost := catalogue.Loss{Block: catalogue.Block{Owner: 1, MaxTime: shiptest.Hour}, NoticedMs: now.UnixMilli()}
		require.NoError(t, s.ApplyLosses(catalogue.New(catalogue.Header{Losses: map[string][]catalogue.Loss{"a": {lost}}}, nil)))
		require.False(t, ledger.Uploaded("a", 1, block), "the block waits for another upload")
		require.Equal(t, losses > 0, mayExpire())
	}
}
