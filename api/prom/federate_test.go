package prom

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

func federateFrom(t *testing.T, h http.Handler, accept expfmt.Format, selectors ...string) *httptest.ResponseRecorder {
	form := url.Values{"match[]": selectors, "partial_response": {"true"}}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/federate?"+form.Encode(), nil)
	r.Header.Set("Accept", string(accept))
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func (b *testCluster) writeHistogram(key tsdb.Key, name string, age time.Duration, h *histogram.Histogram) {
	ls := labels.FromStrings("__name__", name)
	for _, m := range b.replicas(key, ls) {
		m.Write(key, apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: ms(age), H: h}}})
	}
}

func TestFederationReturnsTheNewestSampleOfEachSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 5)
		key := b.AddTenant("a")
		b.write(b.AddTenant("b"), seriesM, sample{ms(0), 9})
		b.write(key, seriesM, sample{ms(time.Minute), 1}, sample{ms(time.Second), 2}, sample{ms(-time.Second), 3})
		b.write(key, labels.FromStrings("__name__", "m", "A", "ä\"\n", "instance", "i"), sample{ms(5 * time.Minute), math.Inf(1)})
		b.write(key, labels.FromStrings("__name__", "old"), sample{ms(5*time.Minute) - 1, 1})
		b.write(key, labels.FromStrings("__name__", "stale"), sample{ms(time.Minute), 1}, sample{ms(0), math.Float64frombits(value.StaleNaN)})
		b.writeHistogram(key, "native", 0, tsdbutil.GenerateTestHistogram(1))
		b.writeHistogram(key, "custom", 0, &histogram.Histogram{
			Schema: histogram.CustomBucketsSchema, Count: 7, Sum: 20, CustomValues: []float64{1, 2, 5},
			PositiveSpans: []histogram.Span{{Length: 1}, {Offset: 1, Length: 2}}, PositiveBuckets: []int64{1, 1, 2},
		})
		h := b.members[0].api.Tenant("a")
		w := federateFrom(t, h, "", `{__name__=~".+"}`, "m")
		require.Equal(t, "true", w.Header().Get("Muster-Complete"))
		require.Contains(t, w.Header().Get("Content-Type"), "text/plain; version=0.0.4")
		require.Equal(t, fmt.Sprintf(`# TYPE custom histogram
custom_bucket{instance="",le="1"} 1 %[1]d
custom_bucket{instance="",le="2"} 1 %[1]d
custom_bucket{instance="",le="5"} 3 %[1]d
custom_bucket{instance="",le="+Inf"} 7 %[1]d
custom_sum{instance=""} 20 %[1]d
custom_count{instance=""} 7 %[1]d
# TYPE m untyped
m{A="ä\"\n",instance="i"} +Inf %d
m{instance=""} 2 %d
`, ms(0), ms(5*time.Minute), ms(time.Second)), w.Body.String())

		format := expfmt.NewFormat(expfmt.TypeProtoDelim)
		decoder := expfmt.NewDecoder(federateFrom(t, h, format, "native").Body, format)
		var family dto.MetricFamily
		require.NoError(t, decoder.Decode(&family))
		require.Equal(t, tsdbutil.GenerateTestFloatHistogram(1).PositiveBuckets, family.GetMetric()[0].GetHistogram().GetPositiveCount())
		require.ErrorIs(t, decoder.Decode(&family), io.EOF)

		require.Contains(t, federateFrom(t, b.members[0].api.AllTenants(), "", "m").Body.String(), `m{tenant_id="b",instance=""} 9`)
		require.Empty(t, federateFrom(t, h, "").Body.String())
		require.Equal(t, http.StatusBadRequest, federateFrom(t, h, "", "rate(m[1m])").Code)
	})
}

func TestAnIncompleteFederationIsRefused(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.write(b.AddTenant("a"), seriesM, sample{ms(0), 1})
		h := b.members[0].api.Tenant("a")
		b.members[1].broken = errors.New("broken")
		require.Equal(t, http.StatusOK, federateFrom(t, h, "", "m").Code)
		b.members[2].broken = errors.New("broken")
		require.Equal(t, http.StatusServiceUnavailable, federateFrom(t, h, "", "m").Code)
	})
}

func TestFederationOfALargeFamilyStaysWithinTheQueryLimits(t *testing.T) {
	const count = 8000
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		series := make([]apitest.Series, count)
		for i := range series {
			series[i] = apitest.Series{Labels: labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), Samples: []apitest.Sample{{T: ms(0), V: 1}}}
		}
		for _, m := range b.members {
			m.Write(key, series...)
		}
		api := b.members[0].api
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(federateFrom(t, api.Tenant("a"), "", "m").Body)
		require.NoError(t, err)
		require.Len(t, families["m"].GetMetric(), count)

		requireRefusal := func(cause string) {
			w := federateFrom(t, api.Tenant("a"), "", "m")
			require.Equal(t, http.StatusUnprocessableEntity, w.Code)
			require.Contains(t, strings.ToLower(w.Body.String()), cause)
		}
		api.cfg.Memory = fixedMemory(24 << 20)
		requireRefusal("memory")
		api.cfg.Memory = nil
		settings := state.DefaultSettings()
		settings.QuerySamples = new(int64(count - 1))
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		requireRefusal("query_samples")
	})
}
