package aged

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTopKMayChooseOnlyAmongEqualValues(t *testing.T) {
	const want = `{"data":{"result":[{"metric":{"pod":"a"},"value":[1,"7"]},{"metric":{"pod":"b"},"value":[1,"3"]}]}}`
	changed := func(old, text string) []byte { return []byte(strings.Replace(want, old, text, 1)) }
	topk := HeavyQuery{Expr: "topk(2, x)", Series: 2}
	require.NoError(t, topk.Compare(changed(`"b"`, `"c"`), []byte(want), 0))
	require.Error(t, topk.Compare(changed(`"a"`, `"c"`), []byte(want), 0))
	require.Error(t, topk.Compare(changed(`"3"`, `"3.0000000000000004"`), []byte(want), 0))
	require.Error(t, HeavyQuery{Expr: "x"}.Compare(changed(`"b"`, `"c"`), []byte(want), 0))

	require.NoError(t, topk.CheckSize([]byte(want)))
	require.Error(t, topk.CheckSize(changed(`,{"metric":{"pod":"b"},"value":[1,"3"]}`, "")))
}
