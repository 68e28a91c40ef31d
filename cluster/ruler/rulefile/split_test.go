package rulefile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSplitFollowsTheFieldNamespace(t *testing.T) {
	const x, y, plain = "---\nnamespace: x\n", "--- {namespace: y}\r\n", "---\ngroups: []\n"
	for text, namespace := range map[string]string{
		"": "file", plain + plain: "file", "kind: PrometheusRule\nmetadata: {namespace: k}": "file",
		"# comment\n" + x + x + "---": "x", x + y + "---\n[": "x",
	} {
		require.Equal(t, []Part{{namespace, text}}, Split(text, "file"))
	}
	require.Equal(t, []Part{{"x", x + x}, {"y", y}, {"file", plain}}, Split(x+y+plain+x, "file"))
}
