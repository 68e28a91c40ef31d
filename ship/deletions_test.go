package ship_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

func TestUploadsOmitFinalDeletions(t *testing.T) {
	testkit.Long(t)
	pending := shiptest.CompileDeletions(t, shiptest.SecretDeletion)
	pending[0].Final = 0
	for name, c := range map[string]struct {
		records         deleted.Set
		asSymbol, stays bool
		samples         int
	}{
		"a series":   {shiptest.CompileDeletions(t, shiptest.SecretDeletion), false, false, shiptest.Samples},
		"a symbol":   {shiptest.CompileDeletions(t, shiptest.DeletionOf(1, "password", "hun.*", 3*shiptest.Hour, 4*shiptest.Hour)), true, false, shiptest.Samples},
		"some times": {shiptest.CompileDeletions(t, shiptest.DeletionOf(1, "password", ".+", 30_000, 90_000)), false, true, 2*shiptest.Samples - 3},
		"everything": {shiptest.CompileDeletions(t, shiptest.DeletionOf(1, "__name__", ".+", 0, 2*shiptest.Hour)), false, false, 0},
		"pending":    {pending, false, true, 2 * shiptest.Samples},
	} {
		for how, space := range map[string]error{" merged": nil, " unmerged": errors.New("the disk is full")} {
			t.Run(name+how, func(t *testing.T) {
				b := shiptest.NewBed(t, "a")
				b.Shipper.Config().Deletions = func(tsdb.Key) deleted.Set { return c.records }
				b.Shipper.Config().CheckSpace = func(int64) error { return space }
				shiptest.WriteSecret(t, b.Sources[0].Dir, c.asSymbol)
				b.Sync(t)
				require.Zero(t, b.Shipper.Pending())
				require.Equal(t, c.samples, shiptest.SamplesIn(t, b.Root))
				require.Equal(t, c.stays, shiptest.HasSecret(t, b.Root))
			})
		}
	}
}

func TestUploadsApplyDeletionsToWrittenLabels(t *testing.T) {
	for _, name := range []string{"tenant_id", "exported_tenant_id"} {
		b := shiptest.NewBed(t, "a")
		b.Shipper.Config().Deletions = func(tsdb.Key) deleted.Set {
			return shiptest.CompileDeletions(t, shiptest.DeletionOf(1, name, ".+", 0, 2*shiptest.Hour))
		}
		all := []labels.Labels{labels.FromStrings("__name__", "up", "tenant_id", shiptest.Secret), labels.FromStrings("__name__", "up", "exported_tenant_id", "x")}
		shiptest.WriteSeries(t, b.Sources[0].Dir, 0, all, func(int, int) float64 { return 1 })
		b.Sync(t)
		require.Equal(t, shiptest.Samples, shiptest.SamplesIn(t, b.Root))
		require.Equal(t, name != "tenant_id", shiptest.HasSecret(t, b.Root))
	}
}

func TestADeletionStopsARunningUpload(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	var records deleted.Set
	b.Shipper.Config().Deletions = func(tsdb.Key) deleted.Set { return records }
	b.Bucket.Refuse = func(_, name string) error {
		if strings.Contains(name, layout.ChunksName) {
			records = shiptest.CompileDeletions(t, shiptest.SecretDeletion)
		}
		return nil
	}
	shiptest.WriteSecret(t, b.Sources[0].Dir, false)
	for _, want := range []error{ship.ErrNewDeletion, ship.ErrInputsChanged, nil} {
		_, err := b.Shipper.Sync(t.Context())
		require.ErrorIs(t, err, want)
	}
	require.Equal(t, shiptest.Samples, shiptest.SamplesIn(t, b.Root))
	require.False(t, shiptest.HasSecret(t, b.Root))
}
