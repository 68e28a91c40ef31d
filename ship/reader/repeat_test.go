package reader

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestVerifyReadsTheFailedPartFromTheBucket(t *testing.T) {
	dir := t.TempDir()
	id, c := writeBlock(t, dir, 2500), newTestCache(t, dir, ample)
	files, err := filepath.Glob(filepath.Join(dir, id.String(), "chunks", "*"))
	require.NoError(t, err)
	last := files[len(files)-1]
	sound := readFile(t, last)
	damaged := bytes.Clone(sound)
	damaged[len(damaged)-1] ^= 1
	require.NoError(t, os.WriteFile(last, damaged, 0o600))
	q := c.query(id)
	_, err = c.series(t.Context(), q)
	failed, whole := PartOf(err), Whole(q.Block)
	cost := func(p *Part) float64 {
		before := testutil.ToFloat64(c.receivedBytes)
		require.ErrorIs(t, c.Verify(t.Context(), p), ErrDamaged)
		return testutil.ToFloat64(c.receivedBytes) - before
	}
	all := cost(whole)
	require.Less(t, cost(whole), all/2, "the verification continues at the damage")
	require.Less(t, cost(failed), all/2)

	require.NoError(t, os.WriteFile(last, sound, 0o600))
	require.NoError(t, c.Verify(t.Context(), failed))
	require.NoError(t, c.Verify(t.Context(), whole))
	require.NoError(t, c.Verify(t.Context(), Whole(c.query(copyFormat1Block(t, dir)).Block)))
	require.Zero(t, c.Bytes())

	_, err = c.series(t.Context(), q)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(last, damaged, 0o600))
	require.ErrorIs(t, c.Verify(t.Context(), failed), ErrDamaged, "cached pages prove nothing")
}

// slowBucket takes a whole turn for each range.
type slowBucket struct{ objstore.Bucket }

func (b slowBucket) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	time.Sleep(verifyTurn + time.Second)
	return b.Bucket.GetRange(ctx, name, offset, length)
}

func TestASlowVerificationYieldsAndFinishes(t *testing.T) {
	dir := t.TempDir()
	id := writeBlock(t, dir, 2500)
	synctest.Test(t, func(t *testing.T) {
		c := newTestCache(t, dir, ample)
		c.cfg.Bucket = slowBucket{c.cfg.Bucket}
		whole := Whole(c.query(id).Block)
		err := c.Verify(t.Context(), whole)
		require.ErrorIs(t, err, ErrUnfinished)
		for turns := 0; errors.Is(err, ErrUnfinished) && turns < 5; turns++ {
			err = c.Verify(t.Context(), whole)
		}
		require.NoError(t, err)
	})
}

// Queries skip the header, but a compaction fails on it.
func TestAWholeBlockIncludesTheHeadersOfItsChunkFiles(t *testing.T) {
	dir := t.TempDir()
	id := writeBlock(t, dir, 10)
	c := newTestCache(t, dir, ample)
	file := filepath.Join(dir, id.String(), "chunks", "000001")
	sound := readFile(t, file)
	for at := range chunks.SegmentHeaderSize {
		damaged := bytes.Clone(sound)
		damaged[at] ^= 1
		require.NoError(t, os.WriteFile(file, damaged, 0o600))
		_, want := blockdir.Check(t.Context(), filepath.Join(dir, id.String()), id)
		got := c.Verify(t.Context(), Whole(c.query(id).Block))
		require.Equal(t, errors.Is(want, blockdir.ErrDamaged), errors.Is(got, ErrDamaged), "byte %d: %v", at, want)
	}
}
