package exported

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestEverySeriesIsRestoredAsWritten(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.SampledFrom([]Names{{"r", "t"}, {"t"}, {"exported_t", "t"}, {"a", "exported_t"}}).Draw(rt, "names")
		for _, ls := range drawSeries(rt) {
			b := labels.NewBuilder(ls).Set(Mark, rapid.SampledFrom([]string{"", "", "x", ",", "0,0", "0,1", "1,0,x"}).Draw(rt, "own mark"))
			written := b.Labels()
			n.RenameExactly(b)
			require.Equal(rt, written.String(), n.Restore(b.Labels(), Marked, nil).String())
			require.True(rt, labels.Equal(written, b.Labels()) || !matches(Lacking(n.Affected()...), written))
			require.Equal(rt, shown(n, ls).String(), b.Del(Mark).Labels().String(), "only the mark differs from the StoreAPI's labels")
		}
	})
}

func TestATenantsOwnMarkInAnOlderBlockIsKept(t *testing.T) {
	for _, own := range []string{"x", "0", "a,b", "0,1", "0,7", "0,-1", "0,00", "0,0,"} {
		got := Names{"r", "t"}.Restore(labels.FromStrings(Mark, own, "exported_t", "x"), Marked, nil)
		require.Equal(t, labels.FromStrings(Mark, own, "t", "x").String(), got.String())
	}
}
