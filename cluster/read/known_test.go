package read

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// slowSet returns the same series a given number of times, with a one-second delay before each.
type slowSet struct {
	storage.ChunkSeriesSet
	left   int
	series storage.ChunkSeries
}

func (s *slowSet) Next() bool {
	time.Sleep(time.Second)
	s.left--
	return s.left >= 0
}

func (s *slowSet) At() storage.ChunkSeries { return s.series }

func TestAMemberThatLeavesEverythingOutIsNotSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ls, k := labels.FromStrings("a", "b"), make(FingerprintSet, 16)
		k.Add(k.OfSeries(ls))
		responses := 0
		b := batcher{labelsOnly: true, known: k, lastSent: time.Now(), send: func(r *peerpb.SelectResponse) error {
			require.Zero(t, r.SizeVT())
			responses++
			return nil
		}}
		require.NoError(t, b.sendAll(context.Background(), &slowSet{storage.EmptyChunkSeriesSet(), 20, &storage.ChunkSeriesEntry{Lset: ls}}))
		require.Equal(t, 20, responses)
	})
}

// Members that run different releases must compute the same fingerprints.
func TestFingerprintsStayTheSame(t *testing.T) {
	k := make(FingerprintSet, 4*8)
	series := k.OfSeries(labels.FromStrings("__name__", "up"))
	k.Add(series)
	k.Add(ChunkFingerprint(series, 1, []byte{0, 1, 2}))
	require.Equal(t, "f3d8bc5bf238b32200000000000000000000000000000000f5bd0a40135fd7ec", fmt.Sprintf("%x", []byte(k)))
}

func TestATableOfAnyFormKnowsOnlyWhatWasAdded(t *testing.T) {
	for _, size := range []int{0, 7, 8, 13, 8 * 3 * maxProbes} {
		k, random := make(FingerprintSet, size), rand.New(rand.NewPCG(1, 2))
		for range 1000 { // add more fingerprints than the table can hold
			require.False(t, k.has(0) || k.has(math.MaxUint64) || k.has(random.Uint64()))
			k.Add(random.Uint64())
		}
	}
}
