package recheck

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
)

// bed is a Checker with one failed query.
type bed struct {
	*Checker
	readErr, bucketErr error
}

func newBed(t *testing.T) *bed {
	listed := catalogue.New(catalogue.Header{}, []catalogue.Block{{ID: ulid.Make(), Tenant: "a"}})
	b := &bed{}
	b.Checker = New(Config{
		Verify:      func(context.Context, *reader.Part) error { return b.readErr },
		CheckBucket: func(context.Context) error { return b.bucketErr },
		Catalogue:   func() *catalogue.Catalogue { return listed },
		Log:         slog.New(slog.DiscardHandler),
	})
	empty := reader.New(reader.Config{Bucket: objstore.NewInMemBucket(), Dir: t.TempDir()})
	q := reader.Query{Block: &listed.Blocks[0], Charge: func(int64) error { return nil }, Progress: func(bool) {}}
	_, err := empty.ExternalLabels(t.Context(), q)
	b.NoteQuery(err)
	return b
}

func (b *bed) runFor(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	require.NoError(t, b.Run(ctx))
}

func TestAFullDiskDoesNotEndConfirmedDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBed(t)
		for _, err := range []error{reader.ErrDamaged, errors.New("the disk is full")} {
			b.readErr = err
			b.runFor(t, 5*time.Minute)
			require.Len(t, b.Damaged(), 1, err)
			require.Len(t, b.Doubted(), 1, err)
		}
		b.runFor(t, queryMemory)
		require.Empty(t, b.Damaged())
	})
}

func TestANodeWithoutTheBucketDoesNotHoldLocalBlocksForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBed(t)
		b.bucketErr = errors.New("no route")
		b.runFor(t, 5*time.Hour)
		require.Len(t, b.Doubted(), 1)
		b.runFor(t, 2*time.Hour)
		require.Empty(t, b.Doubted())

		b.bucketErr = nil
		b.readErr = reader.ErrDamaged
		b.runFor(t, time.Minute)
		require.Len(t, b.Doubted(), 1, "the read is still repeated")
	})
}
