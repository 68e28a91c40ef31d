//go:build gcs

package ship

import (
	"context"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/gcs"
)

// Google's library takes a quarter of the time that the whole program takes to build.
func init() {
	providers[objstore.GCS] = provider{config: gcs.Config{}, connects: objstore.GCS, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return gcs.NewBucket(context.Background(), log, conf, component, proxy.watch)
	}}
}
