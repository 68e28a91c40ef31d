package read

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
)

func TestLabelBytesMatchPrometheusLayout(t *testing.T) {
	for _, ls := range []labels.Labels{
		labels.EmptyLabels(),
		labels.FromStrings("__name__", "up", "job", "x"),
		labels.FromStrings("a", strings.Repeat("v", 254), "b", strings.Repeat("w", 255), strings.Repeat("n", 70_000), "c"),
	} {
		b := tsdb.LabelBytes(ls)
		if labels.ImplementationName == "stringlabels" {
			require.Equal(t, string(ls.Bytes(nil)), string(b))
		}
		back, err := LabelsOf(b)
		require.NoError(t, err)
		require.True(t, labels.Equal(ls, back))
	}
}

func FuzzLabelsOf(f *testing.F) {
	f.Add(tsdb.LabelBytes(labels.FromStrings("__name__", "up", "job", "x")))
	f.Add([]byte{255, 1})
	f.Add([]byte{1, 'a', 255, 255, 255, 255})
	f.Add([]byte{0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		ls, err := LabelsOf(b)
		if err != nil {
			return
		}
		before := ""
		ls.Range(func(l labels.Label) {
			require.Less(t, before, l.Name)
			before = l.Name
		})
		again, err := LabelsOf(tsdb.LabelBytes(ls))
		require.NoError(t, err)
		require.True(t, labels.Equal(ls, again))
	})
}
