package promtext

import (
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
)

func TestATimestampAfterTwoBlanksIsUsedOrRefused(t *testing.T) {
	var b wire.Batch
	err := Lay([]byte("a 1  1799999000\na 2  1799999060\n# EOF\n"), Options{Now: requestTime}, wire.Limits{}, &b)
	if err != nil {
		require.ErrorContains(t, err, "line 1, ")
		return
	}
	require.Equal(t, []string{`{__name__="a"} 1 1799999000000`, `{__name__="a"} 2 1799999060000`}, contents(t, &b))
}

func TestTextAfterAValueOfOpenMetricsIsRefused(t *testing.T) {
	for name, line := range map[string]string{
		"another sample":     "b 1  c 2",
		"a cut-off exemplar": "b 1 # id",
	} {
		t.Run(name, func(t *testing.T) {
			err := Lay([]byte("a 1\n"+line+"\n# EOF\n"), Options{Now: requestTime}, wire.Limits{}, &wire.Batch{})
			require.ErrorContains(t, err, "line 2, ")
		})
	}
}

func TestAFileThatBecameOneCommentIsRefusedDespiteAFinalNewline(t *testing.T) {
	for name, body := range map[string]string{
		"echo without quotes":  "# HELP a Jobs. # TYPE a gauge a 1\n",
		"echo without escapes": `# HELP a Jobs.\n# TYPE a gauge\na 1` + "\n",
		"only a HELP line":     "# HELP a Jobs. a 1 1799999000000\n",
		"labels":               `# a comment a{b="c"} 1` + "\n",
		"OpenMetrics":          "# HELP a Jobs. # TYPE a gauge a 1 # EOF\n",
		"carriage returns":     "# a comment\ra 1\rb 2\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			var b wire.Batch
			err := Lay([]byte(body), Options{Now: requestTime}, wire.Limits{}, &b)
			require.ErrorIs(t, err, wire.ErrFraming, "the batch has only %q", contents(t, &b))
		})
	}
}

func TestMetadataAtTheTopOfAFileGoesOnlyToTheTenantsOfItsSeries(t *testing.T) {
	const body = "# HELP a Of x.\n# HELP b Of y.\na{team=\"x\"} 1\nb{team=\"y\"} 1\n"
	require.ElementsMatch(t, []string{`x/a unknown "Of x." ""`, `y/b unknown "Of y." ""`}, convert(t, body)[2:])
}

func TestABodyOfGenuineCommentsSucceeds(t *testing.T) {
	for _, body := range []string{"# written at 1799999000\n", `# HELP a Jobs.\nAt most 5` + "\n", "# TYPE a gauge\n", "# HELP a Jobs.\n# TYPE a gauge\n", "# EOF\n"} {
		require.NoError(t, Lay([]byte(body), Options{}, wire.Limits{}, &wire.Batch{}), body)
	}
}

func TestTheTextFormatReadsALineToItsEnd(t *testing.T) {
	require.Equal(t, []string{`{__name__="a"} 1 1799999000000`}, convert(t, "a  1  1799999000000\n"))
	for _, body := range []string{"b 1  c 2\n", "b 1 1799999000000 c 2\n", "b 1 # id\n", "b 1\rc 2\n"} {
		require.ErrorContains(t, Lay([]byte(body), Options{}, wire.Limits{}, &wire.Batch{}), "line 1, ", body)
	}
}

func TestFamiliesReserveTheirMemory(t *testing.T) {
	const limit = 100 * familyBytes
	var body []byte
	for k := range 200 {
		body = fmt.Appendf(body, "# TYPE a%d gauge\n", k)
	}
	reserved := 0
	grow := func(n int) (int, error) {
		reserved += n
		if reserved > limit {
			return 0, io.ErrShortBuffer
		}
		return n, nil
	}
	require.ErrorIs(t, Lay(body, Options{}, wire.Limits{Grow: grow}, &wire.Batch{}), io.ErrShortBuffer)
}
