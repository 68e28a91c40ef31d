package jsonlines

import (
	"math"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"
)

func TestSmallWindowsShareABlock(t *testing.T) {
	const start = 1500 * joinedWindows * windowMs
	sparse := spacedLine(2*joinedWindows, start, windowMs)
	dense := spacedLine(20_000, start+2*windowMs+1, 1000)
	for text, want := range map[string]int{sparse: 2, sparse + "\n" + dense: 4} {
		dir := t.TempDir()
		_, err := sizes{bufferBytes: 1 << 20, blockBytes: 1 << 20, joinedBytes: 2000}.convert(t.Context(), strings.NewReader(text), dir, t.Logf)
		require.NoError(t, err)
		blocks, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Len(t, blocks, want)
	}
}

func TestValuesOfOlderReleasesHaveNoQuotes(t *testing.T) {
	all, _, _, err := convertText(t, ordinary, `{"metric":{"a":"\"values\":[NaN]"},"values":[-Inf,+Inf,NaN,0],"timestamps":[1,2,3,4]}`)
	require.NoError(t, err)
	const series = `{a="\"values\":[NaN]"} `
	require.Equal(t, stored{
		series + "1": math.Float64bits(math.Inf(-1)), series + "2": math.Float64bits(math.Inf(1)), series + "3": value.StaleNaN, series + "4": 0,
	}, all)
	for _, rest := range []string{`[+Inf`, `[+Inf,],"timestamps":[1]}`, `[+Inf],"timestamps":[1]`, `[+Inf,x],"timestamps":[1,2]}`} {
		_, _, _, err := convertText(t, ordinary, `{"metric":{"a":"b"},"values":`+rest)
		require.ErrorContains(t, err, "line 1: ", rest)
	}
}
