package field

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The test sizes are near the boundaries at which a varint length needs another byte.
func TestShortCutsWriteTheSameBytes(t *testing.T) {
	for _, n := range []Number{1, 15, 16, 1 << 28} {
		for _, size := range []int{0, 1, 119, 120, 121, 123, 124, 127, 128, 16383, 16384} {
			value := strings.Repeat("v", size)
			pair := AppendBytes(AppendBytes(nil, 1, "name"), 2, value)
			require.Equal(t, AppendBytes([]byte("before"), n, pair), AppendPair([]byte("before"), n, "name", value))
			require.Equal(t, AppendBytes(nil, n, value), Enclose(append(make([]byte, HeadRoom), value...), n))
		}
	}
}
