package ship_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestAnUploadsIDIsNotOlderThanItsLocalBlocks(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	var ids []ulid.ULID
	b.Shipper.Config().NewID = func(now time.Time) ulid.ULID {
		ids = append(ids, ulid.MustNewDefault(now))
		return ids[len(ids)-1]
	}
	b.Shipper.Config().Confirm = func(context.Context, layout.Source) error { return errors.New("no leader") }
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	for range 2 {
		_, _ = b.Shipper.Sync(t.Context())
		require.Len(t, ids, 1)
	}
	b.Shipper.Config().Confirm = nil
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 2)
	b.Sync(t)
	require.Len(t, ids, 2)
	require.Equal(t, []ulid.ULID{catalogue.WithForm(ids[1], exported.Plain)}, shiptest.BlocksOf(t, b.Root))
}
