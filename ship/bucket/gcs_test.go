//go:build gcs

package bucket

import (
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

func TestASmallUploadToGCSNeedsLittleMemory(t *testing.T) {
	newAnyStore(t).eachProvider(t, func(t *testing.T, kind objstore.ObjProvider, b *Timed) {
		if kind != objstore.GCS {
			return
		}
		const uploads = 16
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range uploads {
			require.NoError(t, b.Upload(t.Context(), "x/deletion-mark.json", strings.NewReader("{}")))
		}
		runtime.ReadMemStats(&after)
		require.Less(t, (after.TotalAlloc-before.TotalAlloc)/uploads, uint64(2<<20))
	})
}
