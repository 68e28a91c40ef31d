package display

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCSVHasOneRowForEachSampleAndNoFormula(t *testing.T) {
	for _, c := range []struct{ kind, result, want string }{
		{"scalar", `[1.5,"-2"]`, "\"time\",\"value\"\n1970-01-01 00:00:01.500,-2\n"},
		{"string", `[1,"=1+1"]`, "\"time\",\"value\"\n1970-01-01 00:00:01,\"'=1+1\"\n"},
		{"vector", `[]`, "\"time\",\"value\"\n"},
		{
			"vector", `[{"metric":{"@a":" -1","b":"x;=y,\"z\"\n+1"},"value":[1,"+Inf"]}]`,
			"\"time\",\"'@a\",\"b\",\"value\"\n1970-01-01 00:00:01,\"' -1\",\"x;'=y,\"\"z\"\"\n'+1\",\"'+Inf\"\n",
		},
		{
			"matrix", `[{"metric":{"a":"1"},"values":[[2,"NaN"]],"histograms":[[1,{"count":"3","sum":"4"}]]},{"metric":{},"values":[[1,"5"]]}]`,
			"\"time\",\"a\",\"value\",\"count\",\"sum\"\n1970-01-01 00:00:01,\"1\",,3,4\n1970-01-01 00:00:02,\"1\",NaN,,\n1970-01-01 00:00:01,,5,,\n",
		},
	} {
		var out strings.Builder
		require.NoError(t, CSV(&out, c.kind, []byte(c.result)))
		require.Equal(t, c.want, out.String())
	}
}
