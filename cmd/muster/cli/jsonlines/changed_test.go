package jsonlines

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimestampsInSecondsAreRefused(t *testing.T) {
	all, _, _, err := convertText(t, ordinary, `{"metric":{"__name__":"m"},"values":[1,2],"timestamps":[1800000000,1800000060]}`)
	require.ErrorContains(t, err, "line 1: ", "converted %v", all)
}

func TestLabelsThatCannotBeKeptAreRefusedInsteadOfMergingSeries(t *testing.T) {
	line := func(pairs string) string {
		return `{"metric":{"__name__":"m",` + pairs + `},"values":[1],"timestamps":[1800000000000]}` + "\n"
	}
	for name, text := range map[string]string{
		"a repeated name":  line(`"a":"1","a":"3"`) + line(`"a":"2","a":"3"`),
		"a repeated key":   line(`"a":"1"},"metric":{"a":"3"`),
		"half of a pair":   line(`"a":"\ud83d"`),
		"a lone surrogate": line(`"a":"\udce4"`) + line(`"a":"\udcf6"`),
	} {
		t.Run(name, func(t *testing.T) {
			all, _, _, err := convertText(t, ordinary, text)
			require.ErrorContains(t, err, "line 1: ", "converted %v", all)
		})
	}
}

func TestEscapesInLabelsAreKept(t *testing.T) {
	all, _, _, err := convertText(t, ordinary, `{"metric":{"a":"\ud83d\ude00\u00e4","b":"\\udce4\":\\"},"values":[0],"timestamps":[1]}`)
	require.NoError(t, err)
	require.Equal(t, stored{`{a="😀ä", b="\\udce4\":\\"} 1`: 0}, all)
}

// spacedLine returns a line with n samples at equal distances.
func spacedLine(n int, startMs, stepMs int64) string {
	times := strconv.AppendInt(nil, startMs, 10)
	for i := int64(1); i < int64(n); i++ {
		times = strconv.AppendInt(append(times, ','), startMs+i*stepMs, 10)
	}
	return fmt.Sprintf(`{"metric":{"a":"b"},"values":[%s1],"timestamps":[%s]}`, strings.Repeat("1,", n-1), times)
}

func TestTooSparseAndTooDenseSamplesAreRefused(t *testing.T) {
	_, _, _, err := convertText(t, ordinary, spacedLine(maxWindows+1, 1_800_000_000_000, windowMs))
	require.ErrorContains(t, err, "line 1: the samples are spread over more than 3660 ranges")
	_, _, _, err = convertText(t, ordinary, spacedLine(maxSeriesSamples+1, 0, 1))
	require.ErrorContains(t, err, `the series {a="b"} has more than 4000000 samples in two days`)
}
