package bucket

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// slowLink is a bucket whose objects have a given size and arbitrary content.
type slowLink struct {
	objstore.Bucket
	size, bytesPerSecond int64
	stallsAt             int64 // offset at which transfers hang; 0 for none
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// transfer waits while n bytes at an offset cross the link.
func (l slowLink) transfer(ctx context.Context, offset, n int64) error {
	if l.stallsAt > 0 && offset >= l.stallsAt {
		<-ctx.Done()
	}
	time.Sleep(time.Duration(n) * time.Second / time.Duration(l.bytesPerSecond))
	return ctx.Err()
}

func (slowLink) IsObjNotFoundErr(error) bool { return false }

func (l slowLink) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return l.GetRange(ctx, name, 0, -1)
}

func (l slowLink) GetRange(ctx context.Context, _ string, offset, _ int64) (io.ReadCloser, error) {
	return io.NopCloser(readerFunc(func(p []byte) (int, error) {
		n := min(int64(len(p)), l.size-offset, l.bytesPerSecond)
		if n == 0 {
			return 0, io.EOF
		}
		if err := l.transfer(ctx, offset, n); err != nil {
			return 0, err
		}
		offset += n
		return int(n), nil
	})), nil
}

type byteCounter int64

func (c *byteCounter) Write(p []byte) (int, error) {
	*c += byteCounter(len(p))
	return len(p), nil
}

func TestADownloadFailsOnlyWithoutProgress(t *testing.T) {
	for name, c := range map[string]struct {
		link slowLink
		want error
	}{
		"large":   {slowLink{size: 1e9, bytesPerSecond: 5e5}, nil}, // as long as 20 GB at 10 MB/s
		"stalled": {slowLink{size: 20e9, bytesPerSecond: 10e6, stallsAt: 1e6}, ErrTimeout},
		"trickle": {slowLink{size: 20e9, bytesPerSecond: 1}, ErrTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				for _, b := range []objstore.Bucket{c.link, cancelableBucket{c.link}} {
					var got byteCounter
					began := time.Now()
					require.ErrorIs(t, copyObject(t.Context(), timed(b), "index", &got), c.want)
					if c.want == nil {
						require.EqualValues(t, c.link.size, got)
					} else {
						require.Less(t, time.Since(began), 3*RequestTimeout)
					}
				}
				time.Sleep(time.Minute) // the canceled read ends in the background
			})
		})
	}
}

func TestASlowConsumerDoesNotTimeOut(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		body, err := timed(slowLink{size: 2, bytesPerSecond: 1}).Get(t.Context(), "index")
		require.NoError(t, err)
		defer body.Close()
		for range 2 {
			time.Sleep(time.Hour)
			_, err = body.Read(make([]byte, 1))
			require.NoError(t, err)
		}
	})
}

// breakingLink is a bucket that breaks each response after a number of bytes.
type breakingLink struct {
	objstore.Bucket
	after int64
}

func (l breakingLink) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return l.GetRange(ctx, name, 0, -1)
}

func (l breakingLink) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := l.Bucket.GetRange(ctx, name, offset, length)
	if size, _ := objstore.TryToGetSize(body); size <= l.after {
		return body, err
	}
	return io.NopCloser(io.MultiReader(io.LimitReader(body, l.after), iotest.ErrReader(io.ErrUnexpectedEOF))), nil
}

func TestADownloadResumesWhileItMakesProgress(t *testing.T) {
	b, want, path := objstore.NewInMemBucket(), make([]byte, 1<<20), filepath.Join(t.TempDir(), "index")
	rand.Read(want)
	require.NoError(t, b.Upload(t.Context(), "index", bytes.NewReader(want)))

	require.ErrorIs(t, Download(t.Context(), timed(breakingLink{b, 10}), "index", path), io.ErrUnexpectedEOF)
	require.NoFileExists(t, path)

	require.NoError(t, Download(t.Context(), timed(breakingLink{b, 100_000}), "index", path))
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
}
