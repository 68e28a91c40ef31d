package ingest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func withQuery(query string) func(*http.Request) {
	return func(r *http.Request) { r.URL.RawQuery = query }
}

func describedUp() *prompb.WriteRequest {
	return &prompb.WriteRequest{
		Timeseries: []prompb.TimeSeries{{
			Labels:  []prompb.Label{{Name: "__name__", Value: "up"}, {Name: "site", Value: "own"}, {Name: "team", Value: "a"}},
			Samples: []prompb.Sample{{Timestamp: now(), Value: 1}},
		}},
		Metadata: []prompb.MetricMetadata{{MetricFamilyName: "up", Help: "Up."}},
	}
}

func TestExtraLabelsOfRemoteWritePrecedeTheSplit(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {}, "b": {}}, func(v *view.View) { v.SourceLabels = true })
		w := n.post(describedUp(), withQuery("extra_label=team=b&extra_label=site=x&extra_label=site=north&db=metrics&a=b;c"))
		require.Equal(t, http.StatusNoContent, w.Code, w.Body.String())
		n.has("a")
		n.has("b", `{__name__="up", site="north"}`)
	})
}

func TestParametersThatWouldChangeSamplesAreRefusedByName(t *testing.T) {
	n := split(t, map[string]view.Tenant{tenantID: {}, "a": {}}, func(v *view.View) { v.SourceLabels = true })
	for _, name := range []string{"extra_labels", "extra-label", "extra_label[]", "Extra_Label", "extra_filters[]", "timestamp", "relabel", "match[]"} {
		w := n.post(describedUp(), withQuery(name+"=a=b"))
		require.Equal(t, http.StatusBadRequest, w.Code, name)
		require.Contains(t, w.Body.String(), fmt.Sprintf("unknown parameter %q", name))
	}
	n.has("a")
}

func TestOfTwoPushesInOneMillisecondTheSecondWins(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		start := now()
		want := map[int64]float64{}
		for i := range int64(50) {
			n.mustPush("", fmt.Sprintf("job %d\n", i), http.StatusNoContent)
			want[start+i] = float64(i)
			require.Equal(t, start+i, now(), "a timestamp is never ahead of the clock")
		}
		require.Equal(t, want, n.storage.content(tenantID)[`{__name__="job"}`])
	})
}

func TestArrivalsKeepTheirOrderAcrossASmallStepOfTheClock(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var c arrivalClock
		c.use(now())
		require.Equal(t, now()+1, c.next(time.Now().Add(-time.Second)))
		early := time.Now().Add(-time.Hour)
		require.Equal(t, early.UnixMilli(), c.next(early))
	})
}

func TestAStandbysLinesWithoutTimestampsNeverWait(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		const query = "extra_label=cluster=eu&extra_label=__replica__="
		for range 3 {
			p.nodes[0].mustPush(query+"a", "up 1\n", http.StatusNoContent)
			p.nodes[1].mustPush(query+"b", "up 1\n", http.StatusNoContent)
			time.Sleep(scrapeInterval)
		}
		require.Len(t, p.times("up"), 3)
		p.nodes[1].mustPush(query+"b", fmt.Sprintf("up 1 %d\n", now()), http.StatusServiceUnavailable)
		p.nodes[1].mustPush(query+"b", "up 1\n", http.StatusNoContent)
		require.Len(t, p.times("up"), 4)
	})
}

func TestTextUpToTheSizeLimitIsStored(t *testing.T) {
	const limit = 2 << 20
	n := single(t, func(c *Config) { c.MaxDecodedBytes, c.InflightBytes = limit, 2*limit }, nil)
	var body strings.Builder
	lines, start := 0, now()-time.Minute.Milliseconds()
	for ; body.Len() < limit-200; lines++ {
		if lines%10 == 0 {
			fmt.Fprintf(&body, "# HELP cpu%d Seconds that the CPUs spent in each mode.\n", lines%1000/10)
		}
		fmt.Fprintf(&body, "cpu%d{cpu=\"%d\",instance=\"host-12.example.org:9100\"} 12.5 %d\n", lines%1000/10, lines%10, start+int64(lines/1000))
	}
	n.mustPush("", body.String(), http.StatusNoContent)
	n.mustPush("extra_label=job=node", body.String(), http.StatusNoContent)
	require.Equal(t, 2*lines, n.storage.count(tenantID))
}
