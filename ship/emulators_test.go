package ship_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit/emulatortest"
	"github.com/muster-metrics/muster/ship/bucket"
)

func TestEmulatorsPassTheBucketChecks(t *testing.T) {
	emulatortest.Each(t, func(t *testing.T, e emulatortest.Emulator) {
		run := func(name string, check func(*testing.T, objstore.Bucket)) {
			t.Run(name, func(t *testing.T) {
				b, err := bucket.Open([]byte(e.Config(e.NewBucket(t))), nil, nil)
				require.NoError(t, err)
				defer b.Close()
				check(t, bucket.NewTimed(b, func(context.Context, error) {}))
			})
		}
		run("large file", checkLargeFile)
		run("marks", func(t *testing.T, objects objstore.Bucket) { checkPolicy(t, objects, true) })
		for name, check := range bucketChecks {
			run(name, check)
		}
	})
}
