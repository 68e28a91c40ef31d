package ship

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

func TestAnUploadsIDIsNotOlderThanItsLocalBlocks(t *testing.T) {
	b := newBed(t, "a")
	var ids []ulid.ULID
	b.shipper.cfg.NewID = func(now time.Time) ulid.ULID {
		ids = append(ids, ulid.MustNewDefault(now))
		return ids[len(ids)-1]
	}
	b.shipper.cfg.Confirm = func(context.Context, Source) error { return errors.New("no leader") }
	writeBlock(t, b.sources[0].Dir, 0, 1)
	for range 2 {
		_, _ = b.shipper.Sync(t.Context())
		require.Len(t, ids, 1)
	}
	b.shipper.cfg.Confirm = nil
	writeBlock(t, b.sources[0].Dir, 0, 2)
	b.sync(t)
	require.Equal(t, ids[1:], blocksOf(t, b.root))
}
