//go:build gcs

package bucket

import (
	"context"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/gcs"
)

// GCS support is behind a build tag because Google's client library accounts for a quarter of the
// build time.
func init() {
	providers[objstore.GCS] = provider{config: gcs.Config{}, connects: objstore.GCS, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return gcs.NewBucket(context.Background(), log, conf, component, proxy.watch)
	}}
}
