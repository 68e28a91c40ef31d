//go:build gcs

package bucket

import (
	"context"
	"errors"
	"io"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/gcs"
	"go.yaml.in/yaml/v2"
)

// GCS support is behind a build tag because Google's client library accounts for a quarter of the
// build time.
func init() {
	providers[objstore.GCS] = provider{config: gcs.Config{}, connects: objstore.GCS, open: openGCS}
}

const (
	// minGCSChunkBytes is the smallest chunk that GCS accepts.
	minGCSChunkBytes = 256 << 10
	// maxSmallObjectBytes limits an upload in the smallest chunks to about 16 requests.
	maxSmallObjectBytes = 16 * minGCSChunkBytes
)

// gcsBucket limits the memory of uploads. Google's client allocates a whole chunk, by default 16 MiB, for each upload,
// and the provider has one chunk size for all objects. Small objects therefore have a client of their own.
type gcsBucket struct {
	objstore.Bucket
	small objstore.Bucket
}

func openGCS(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
	c := gcs.DefaultConfig
	if err := yaml.UnmarshalStrict(conf, &c); err != nil {
		return nil, err
	}
	usual, err := gcs.NewBucketWithConfig(context.Background(), log, c, component, proxy.watch)
	if err != nil {
		return nil, err
	}
	c.ChunkSizeBytes = minGCSChunkBytes
	small, err := gcs.NewBucketWithConfig(context.Background(), log, c, component, proxy.watch)
	if err != nil {
		return nil, errors.Join(err, usual.Close())
	}
	return gcsBucket{usual, small}, nil
}

func (b gcsBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if size, err := objstore.TryToGetSize(r); err == nil && size <= maxSmallObjectBytes {
		return b.small.Upload(ctx, name, r, opts...)
	}
	return b.Bucket.Upload(ctx, name, r, opts...)
}

func (b gcsBucket) Close() error { return errors.Join(b.Bucket.Close(), b.small.Close()) }
