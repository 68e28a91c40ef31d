package e2e

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// bucketWithDeniedObject refuses to read one object, as S3 does if the object's KMS key is disabled.
type bucketWithDeniedObject struct {
	objstore.Bucket
	denied string
}

func (b bucketWithDeniedObject) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if name == b.denied {
		return nil, errors.New("access denied")
	}
	return b.Bucket.Get(ctx, name)
}

func TestADeniedObjectOfTheClusterStopsNoListing(t *testing.T) {
	for _, kind := range []string{"uploads", "claims"} {
		t.Run(kind, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				b.awaitListing()
				b.upload(5 * time.Hour)
				b.stop(0)
				var denied string
				require.NoError(t, fs.WalkDir(os.DirFS(b.bucket), "muster/"+kind, func(name string, _ fs.DirEntry, err error) error {
					if strings.HasSuffix(name, ".json") {
						denied = name
					}
					return err
				}))
				b.nodes[0].cfg.WrapBucket = func(inner objstore.Bucket) objstore.Bucket { return bucketWithDeniedObject{inner, denied} }
				b.start(0)
				time.Sleep(8 * listingInterval)
				cache := b.nodes[0].node.Bucket.Catalogue
				require.Less(t, cache.Age(cache.Latest()), 3*listingInterval, b.alarms(0))
				require.Contains(t, b.alarms(0), denied)
			})
		})
	}
}
