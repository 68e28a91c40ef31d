package steady

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestATenthOfTheSeriesIsReplacedPerHour(t *testing.T) {
	newest := map[string]int64{}
	var samples, ended int64
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		raw, err := snappy.Decode(nil, body)
		assert.NoError(t, err)
		var req prompb.WriteRequest
		assert.NoError(t, req.Unmarshal(raw))
		for _, series := range req.Timeseries {
			key := series.ToLabels(&labels.ScratchBuilder{}, nil).String()
			for _, s := range series.Samples {
				assert.Greater(t, s.Timestamp, newest[key])
				newest[key] = s.Timestamp
				if value.IsStaleNaN(s.Value) {
					ended++
				} else {
					samples++
				}
			}
		}
	}))
	defer server.Close()
	start := time.Unix(1e9, 0)
	to := &Receiver{URLs: []string{server.URL}}
	require.NoError(t, Load{Series: 5000, Epoch: start}.Send(t.Context(), Scrapes{From: start, Every: time.Hour, Count: 3, Batch: 2}, to))
	require.EqualValues(t, 3*5000, samples)
	require.Equal(t, samples, to.Acknowledged.Load())
	require.EqualValues(t, 1000, ended)
	require.Len(t, newest, 6000)
}

func TestAReportFailsAboveItsLimits(t *testing.T) {
	r := Report{Systems: []string{Muster, Baseline}}
	r.Add("small", Limit{Max: 450}, []float64{450, 600})
	r.Add("free", Limit{}, []float64{9, 1})
	var table strings.Builder
	require.NoError(t, r.Print(&table))
	require.Regexp(t, `small +450 +600 +450`, table.String())
	r.Add("large", Limit{Max: 450}, []float64{451, 600})
	r.Add("slow", Limit{Ratio: 1.25}, []float64{51, 40})
	require.EqualError(t, r.Print(io.Discard), "large: 451 is above the limit of 450\nslow: 51 is above the limit of 50")
}
