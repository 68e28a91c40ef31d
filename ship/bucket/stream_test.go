package bucket

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// An import uploads from a request's body, which has a size but cannot seek.
func TestEveryProviderStoresAStream(t *testing.T) {
	testkit.Long(t)
	newAnyStore(t).eachProvider(t, func(t *testing.T, kind objstore.ObjProvider, b *Timed) {
		text := string(kind)
		stream := objstore.ObjectSizerReadCloser{
			ReadCloser: io.NopCloser(strings.NewReader(text)), Size: func() (int64, error) { return int64(len(text)), nil },
		}
		require.NoError(t, b.Upload(t.Context(), "x/index", stream))
		data, err := Read(t.Context(), b, "x/index")
		require.NoError(t, err)
		require.Equal(t, text, string(data))
	})
}
