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

func TestCSVHeadingsAreUnique(t *testing.T) {
	for _, c := range []struct{ series, want string }{
		{`"metric":{"value":"77"},"value":[1,"1"]`, `"time","label_value","value" 1970-01-01 00:00:01,"77",1`},
		{`"metric":{"time":"a","label_time":"b"},"value":[1,"1"]`, `"time","label_time","label_label_time","value" 1970-01-01 00:00:01,"b","a",1`},
		{`"metric":{"count":"a","sum":"b"},"value":[1,"1"]`, `"time","count","sum","value" 1970-01-01 00:00:01,"a","b",1`},
		{
			`"metric":{"count":"a","sum":"b"},"histogram":[1,{"count":"3","sum":"4"}]`,
			`"time","label_count","label_sum","value","count","sum" 1970-01-01 00:00:01,"a","b",,3,4`,
		},
		{`"metric":{"'=a":"a","=a":"b"},"value":[1,"1"]`, `"time","'=a","label_=a","value" 1970-01-01 00:00:01,"a","b",1`},
	} {
		var out strings.Builder
		require.NoError(t, CSV(&out, "vector", []byte("[{"+c.series+"}]")))
		require.Equal(t, c.want+"\n", strings.Replace(out.String(), "\n", " ", 1))
	}
}
