package ship_test

import (
	"context"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// A node that finds a marker has only timed reads, which may be much faster than writes.
func TestANodeThatFindsAMarkerWaitsForAnOlderOne(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const ms = time.Millisecond
		objects, ids := objstore.NewInMemBucket(), make([]string, 3)
		var wg sync.WaitGroup
		for i, n := range []struct{ start, upload time.Duration }{{0, 2000 * ms}, {ms, 800 * ms}, {900 * ms, 800 * ms}} {
			m := shiptest.NewBed(t).Monitor(t, &shiptest.RecordingBucket{Bucket: objects, Refuse: func(op, _ string) error {
				time.Sleep(50 * ms)
				if op == "upload" {
					time.Sleep(n.upload)
				}
				return nil
			}})
			wg.Go(func() {
				time.Sleep(n.start)
				assert.NoError(t, m.CheckIdentity(t.Context()))
				ids[i] = m.ID()
			})
		}
		wg.Wait()
		require.Equal(t, []string{ids[0], ids[0], ids[0]}, ids)
	})
}

func TestABucketThatIsUnmountedDuringTheWaitStaysInDoubt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := shiptest.NewBed(t, "a")
		b.Upload(t, 0, 0, 1) // as an older release, which saved no ID
		m, probed := b.Monitor(t, folderAt(t, b.Root)), make(chan error)
		go func() { probed <- m.Probe(t.Context()) }()
		time.Sleep(50 * time.Millisecond)
		unmount(b, t)
		assert.Error(t, <-probed)
		assert.True(t, b.Ledger.Doubted(), "retention must keep the local blocks")
	})
}

func TestANodeThatStopsDuringTheWaitRefusesAnEmptyMountPoint(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := shiptest.NewBed(t, "a")
		require.NoError(t, os.MkdirAll(b.Root, 0o700))
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_ = b.Monitor(t, folderAt(t, b.Root)).Probe(ctx)
		unmount(b, t)
		b.Monitor(t, folderAt(t, b.Root))
		id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
		_, err := b.Shipper.Sync(t.Context())
		assert.Error(t, err)
		assert.False(t, b.IsShipped(0, id), "mounting the bucket hides the upload")
	})
}

func TestAChangeOfBucketSurvivesAStopDuringTheWait(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, other := shiptest.NewBed(t, "a"), t.TempDir()
		b.Monitor(t, folderAt(t, b.Root))
		b.Upload(t, 0, 0, 1)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		require.Error(t, b.Monitor(t, folderAt(t, other)).Probe(ctx))
		require.True(t, b.Ledger.Doubted())
		require.NoError(t, b.Monitor(t, folderAt(t, other)).Probe(t.Context()))
		b.Sync(t)
		require.Equal(t, shiptest.Samples, shiptest.SamplesIn(t, other))
	})
}

// Different IDs make nodes refuse queries of the bucket, so even their first IDs must agree.
func TestNodesAgreeAtOnceIfTheOldestMarkerArrivesLast(t *testing.T) {
	const ms = time.Millisecond
	for name, nodes := range map[string][]struct{ start, upload time.Duration }{
		"disk":         {{0, 50 * ms}, {ms, ms}, {10 * ms, ms}}, // the third node finds the second node's marker
		"object store": {{0, 2000 * ms}, {ms, 800 * ms}, {2 * ms, 900 * ms}, {3 * ms, 700 * ms}, {600 * ms, 700 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				objects, ids := objstore.NewInMemBucket(), make([]string, len(nodes))
				var wg sync.WaitGroup
				for i, n := range nodes {
					m := shiptest.NewBed(t).Monitor(t, &shiptest.RecordingBucket{Bucket: objects, Refuse: func(string, string) error { time.Sleep(n.upload); return nil }})
					wg.Go(func() {
						time.Sleep(n.start)
						assert.NoError(t, m.CheckIdentity(t.Context()))
						ids[i] = m.ID()
					})
				}
				wg.Wait()
				require.Greater(t, len(objects.Objects()), 1, "several nodes have created a marker")
				require.Equal(t, slices.Repeat(ids[:1], len(ids)), ids)
			})
		})
	}
}
