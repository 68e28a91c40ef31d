package census

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDistinctIsExactForSmallNumbers(t *testing.T) {
	var a, b Distinct
	for i := range uint64(900) {
		hash := i * 0x9E3779B97F4A7C15
		a.add(hash)
		b.add(hash)
		if i%2 == 0 {
			b.add(hash)
		}
	}
	require.EqualValues(t, 900, a.Count())
	a.Merge(b)
	require.EqualValues(t, 900, a.Count())
}
