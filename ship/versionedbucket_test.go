package ship_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit/miniotest"
	"github.com/muster-metrics/muster/ship/bucket"
)

// versionedBucket is a mock of a MinIO bucket with versioning; see checkVersioning.
type versionedBucket struct {
	objstore.Bucket
	limit    int
	ever     objstore.Bucket // has every name that was ever written
	mu       sync.Mutex
	versions map[string]int
}

func newVersionedBucket(limit int) *versionedBucket {
	return &versionedBucket{Bucket: objstore.NewInMemBucket(), ever: objstore.NewInMemBucket(), limit: limit, versions: map[string]int{}}
}

func (b *versionedBucket) addVersion(ctx context.Context, name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.versions[name] >= b.limit {
		return errors.New("refused (MaxVersionsExceeded)")
	}
	b.versions[name]++
	return b.ever.Upload(ctx, name, strings.NewReader(""))
}

func (b *versionedBucket) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	if err := b.addVersion(ctx, name); err != nil {
		return err
	}
	return b.Bucket.Upload(ctx, name, r)
}

func (b *versionedBucket) Delete(ctx context.Context, name string) error {
	if err := b.addVersion(ctx, name); err != nil {
		return err
	}
	return b.Bucket.Delete(ctx, name)
}

func (b *versionedBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	return b.ever.Iter(ctx, dir, func(name string) error {
		if found, _ := b.Exists(ctx, name); found || strings.HasSuffix(name, "/") {
			return f(name)
		}
		return nil
	}, opts...)
}

// checkVersioning is the contract of the mock and of MinIO.
func checkVersioning(t *testing.T, b objstore.Bucket) {
	write := func(name string) error { return b.Upload(t.Context(), name, strings.NewReader("x")) }
	require.NoError(t, write("a/chunks/1"))
	require.NoError(t, b.Delete(t.Context(), "a/chunks/1"))
	require.Equal(t, []string{"a/"}, namesIn(t, b, ""))
	require.Empty(t, namesIn(t, b, "", objstore.WithRecursiveIter()))
	for range miniotest.MaxVersions {
		require.NoError(t, write("b"))
	}
	for _, err := range []error{write("b"), b.Delete(t.Context(), "b")} {
		require.True(t, bucket.IsVersionLimit(err), err)
	}
}

func namesIn(t *testing.T, b objstore.Bucket, dir string, opts ...objstore.IterOption) (all []string) {
	require.NoError(t, b.Iter(t.Context(), dir, func(name string) error { all = append(all, name); return nil }, opts...))
	return all
}
