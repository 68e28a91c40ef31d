package server

import (
	"context"
	"io"
	"path"
	"strings"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
)

// Prefixes of the objects other than blocks that nodes write to the bucket. Thanos ignores them,
// because it treats a top-level directory of the bucket as a block only if its name is a ULID.
const (
	snapshotPrefix = ship.SnapshotPrefix
	probePrefix    = "muster/probe/" // prefix of the objects that nodes write to test the bucket
)

// warnBucketFails logs that the bucket failed its check at startup.
func (n *Node) warnBucketFails(err error) {
	n.log.Warn("bucket check failed, blocks stay on this node until the bucket works", "err", err,
		"next", "check the endpoint, bucket name, credentials and permissions in --objstore.config")
}

// snapshotBucket keeps snapshots of the control state in the bucket.
type snapshotBucket struct{ bucket objstore.Bucket }

func (s snapshotBucket) Put(ctx context.Context, name string, r io.Reader) error {
	return s.bucket.Upload(ctx, snapshotPrefix+name, r)
}

func (s snapshotBucket) List(ctx context.Context, cluster string) (names []string, err error) {
	err = s.bucket.Iter(ctx, snapshotPrefix+cluster+"/", func(name string) error {
		if !strings.HasSuffix(name, objstore.DirDelim) {
			names = append(names, path.Base(name))
		}
		return nil
	})
	return names, err
}

func (s snapshotBucket) Clusters(ctx context.Context) (ids []string, err error) {
	err = s.bucket.Iter(ctx, snapshotPrefix, func(name string) error {
		if strings.HasSuffix(name, objstore.DirDelim) {
			ids = append(ids, path.Base(name))
		}
		return nil
	})
	return ids, err
}

func (s snapshotBucket) Delete(ctx context.Context, name string) error {
	return s.bucket.Delete(ctx, snapshotPrefix+name)
}
