package prom

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

func TestNumbersAreWrittenAsPrometheusWritesThem(t *testing.T) {
	metric := labels.FromStrings("__name__", "m", "a", "b")
	h := &histogram.FloatHistogram{Count: 3, Sum: 1e-7, ZeroThreshold: 0.5, ZeroCount: 3}
	w := newValueWriter()
	for _, c := range []struct {
		value any
		want  string
	}{
		{promql.Sample{Metric: metric, T: 1500, F: 1e-7}, `{"metric":{"__name__":"m","a":"b"},"value":[1.500,"1e-07"]}`},
		{promql.Sample{Metric: metric, T: 1000, F: math.Inf(1)}, `{"metric":{"__name__":"m","a":"b"},"value":[1,"+Inf"]}`},
		{promql.Sample{Metric: metric, T: 1000, H: h}, `{"metric":{"__name__":"m","a":"b"},"histogram":[1,{"count":"3","sum":"1e-07","buckets":[[3,"-0.5","0.5","3"]]}]}`},
		{
			promql.Series{Metric: metric, Floats: []promql.FPoint{{T: 1000, F: math.MaxFloat64}, {T: 2000, F: 2.5}}, Histograms: []promql.HPoint{{T: 3000, H: h}}},
			`{"metric":{"__name__":"m","a":"b"},"values":[[1,"1.7976931348623157e+308"],[2,"2.5"]],"histograms":[[3,{"count":"3","sum":"1e-07","buckets":[[3,"-0.5","0.5","3"]]}]]}`,
		},
		{promql.Scalar{T: 1000, V: 1e300}, `[1,"1e+300"]`},
	} {
		got, known, err := w.encode(c.value)
		require.NoError(t, err)
		require.True(t, known)
		require.Equal(t, c.want, string(got))
		require.True(t, json.Valid(got))
	}
	_, known, _ := w.encode(1)
	require.False(t, known)
}

func TestLabelsAreWrittenAsTheStandardLibraryWritesThem(t *testing.T) {
	for _, v := range []any{labels.EmptyLabels(), labels.FromStrings("a\"b", "</script>&\\", "ü", "\x00\n\u2028"), "<\t>"} {
		want, err := json.Marshal(v)
		require.NoError(t, err)
		got, _, err := newValueWriter().encode(v)
		require.NoError(t, err)
		require.Equal(t, string(want), string(got))
	}
}
