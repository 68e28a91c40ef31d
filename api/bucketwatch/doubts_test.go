package bucketwatch

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/ship/recheck"
)

func TestMembersKeepTheirCopiesUntilASuspicionIsSettled(t *testing.T) {
	for _, result := range []error{nil, reader.ErrDamaged} {
		synctest.Test(t, func(t *testing.T) {
			blocks := make([]catalogue.Block, 2*maxDoubts)
			for i := range blocks {
				blocks[i] = catalogue.Block{ID: ulid.MustNew(uint64(i), nil), Tenant: "a", MinTime: int64(i), MaxTime: int64(i + 1)}
			}
			listed := catalogue.New(catalogue.Header{}, blocks)
			var works atomic.Bool
			other := recheck.New(recheck.Config{
				Verify: func(context.Context, *reader.Part) error { return result },
				CheckBucket: func(context.Context) error {
					if works.Load() {
						return nil
					}
					return errors.New("no route")
				},
				Catalogue: func() *catalogue.Catalogue { return listed },
				Log:       slog.New(slog.DiscardHandler),
			})
			go func() { _ = other.Run(t.Context()) }()
			w := &Watcher{Health: func() []*clusterpb.Health {
				return []*clusterpb.Health{{Report: &clusterpb.Report{Catalogue: &clusterpb.CatalogueStatus{Doubted: doubtsOf(other.Doubted())}}}}
			}}
			keepsAfter := func(d time.Duration) bool {
				time.Sleep(d)
				w.gatherDoubts()
				return w.IsDoubted("a", 2*maxDoubts-1, 2*maxDoubts)
			}
			for i := range blocks {
				other.NoteDownload(&blocks[i])
			}
			require.True(t, keepsAfter(2*time.Hour))
			require.False(t, w.IsDoubted("b", 0, 100))
			require.False(t, w.IsDoubted("a", 2*maxDoubts, 100))
			works.Store(true)
			require.Equal(t, result != nil, keepsAfter(time.Minute))
			require.False(t, keepsAfter(30*time.Minute))
		})
	}
}
