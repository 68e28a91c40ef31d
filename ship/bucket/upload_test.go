package bucket

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Upload reads each part before it sends it, and prefers ReadAt, like the S3 client.
func (l slowLink) Upload(ctx context.Context, _ string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	size, err := objstore.TryToGetSize(r)
	if file, ok := r.(io.ReaderAt); ok {
		r = io.NewSectionReader(file, 0, size)
	}
	part := make([]byte, 5e6)
	for offset := int64(0); offset < size && err == nil; offset += int64(len(part)) {
		if _, err = io.ReadFull(r, part); err == nil {
			err = l.transfer(ctx, offset, int64(len(part)))
		}
	}
	return err
}

// hugeFile has 20 GB of arbitrary content, and supports only ReadAt.
type hugeFile struct{ io.ReadSeeker }

func (hugeFile) ReadAt(p []byte, _ int64) (int, error) { return len(p), nil }
func (hugeFile) ObjectSize() (int64, error)            { return 20e9, nil }

func TestAnUploadFailsOnlyWithoutProgress(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		stream := objstore.ObjectSizerReadCloser{
			ReadCloser: io.NopCloser(readerFunc(func(p []byte) (int, error) { return len(p), nil })), Size: hugeFile{}.ObjectSize,
		}
		for _, body := range []io.Reader{hugeFile{}, stream} {
			for _, rate := range []int64{10e6, 1e5} {
				steps := 0
				ctx := pace.WithProgress(t.Context(), func() { steps++ })
				require.NoError(t, timed(slowLink{bytesPerSecond: rate}).Upload(ctx, "index", body))
				require.Greater(t, steps, 100)
			}
			began := time.Now()
			require.ErrorIs(t, timed(slowLink{bytesPerSecond: 10e6, stallsAt: 1e9}).Upload(t.Context(), "index", body), ErrTimeout)
			require.Less(t, time.Since(began), 40*time.Minute)
		}
	})
}
