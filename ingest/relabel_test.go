package ingest

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// rewrite returns a relabelling rule with Prometheus' defaults, modified by change.
func rewrite(change func(*relabel.Config)) *relabel.Config {
	c := relabel.DefaultRelabelConfig
	change(&c)
	c.NameValidationScheme = model.UTF8Validation
	return &c
}

func dropping(name string) *relabel.Config {
	return rewrite(func(c *relabel.Config) {
		c.Action, c.SourceLabels, c.Regex = relabel.Drop, model.LabelNames{"__name__"}, relabel.MustNewRegexp(name)
	})
}

func setting(label, value string) *relabel.Config {
	return rewrite(func(c *relabel.Config) { c.TargetLabel, c.Replacement = label, value })
}

func without(name string) *relabel.Config {
	return rewrite(func(c *relabel.Config) { c.Action, c.Regex = relabel.LabelDrop, relabel.MustNewRegexp(name) })
}

// sampleAt returns a series with the given label pairs and one sample at the given time.
func sampleAt(at int64, pairs ...string) prompb.TimeSeries {
	ts := prompb.TimeSeries{Samples: []prompb.Sample{{Timestamp: at, Value: 1}}}
	for i := 0; i < len(pairs); i += 2 {
		ts.Labels = append(ts.Labels, prompb.Label{Name: pairs[i], Value: pairs[i+1]})
	}
	return ts
}

func request(series ...prompb.TimeSeries) *prompb.WriteRequest {
	return &prompb.WriteRequest{Timeseries: series}
}

func TestRelabellingChangesAndDropsSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) {
			tn.Relabel = []*relabel.Config{dropping("go_.*"), setting("cluster", "eu"), without("pod"), rewrite(func(c *relabel.Config) {
				c.SourceLabels, c.TargetLabel, c.Regex = model.LabelNames{"alias"}, "__name__", relabel.MustNewRegexp("(.+)")
			}), without("alias")}
			tn.Limits.LabelNamesPerSeries, tn.Limits.LabelValueLength = 3, 20
		})
		at := now()
		w := n.post(request(
			sampleAt(at, "__name__", "go_gc", "job", "a"),
			sampleAt(1, "__name__", "go_old", "job", "a"), // a relabelling rule drops this sample before its age is checked
			sampleAt(at, "__name__", "up", "job", "a", "pod", strings.Repeat("x", 30)),
			sampleAt(at, "alias", "named", "job", "a"),
		))
		if w.Code != http.StatusNoContent {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		want := []string{`{__name__="up", cluster="eu", job="a"}`, `{__name__="named", cluster="eu", job="a"}`}
		n.has(tenantID, want...)
		if got := n.metric(`muster_ingest_relabel_dropped_samples_total{tenant="team-a"}`); got != 2 {
			t.Errorf("%v samples dropped, want 2", got)
		}

		// Series are validated after relabelling, and the valid ones are stored.
		w = n.post(request(
			sampleAt(at, "__name__", "more", "a", "1", "b", "2"),
			sampleAt(at, "__name__", "long", "job", strings.Repeat("x", 21)),
			sampleAt(1, "__name__", "old"),
			sampleAt(at, "job", "nameless"),
			sampleAt(at, "__name__", "good"),
		))
		for _, line := range []string{
			"4 of 5 samples refused for good, 1 stored", "more labels than label_names_per_series: 1, {__name__=\"more\", a=\"1\", b=\"2\", cluster=\"eu\"}",
			"label value longer than label_value_length: 1, ", "older than out_of_order_window: 1, ", "no metric name: 1, ",
		} {
			if !strings.Contains(w.Body.String(), line) {
				t.Errorf("the answer lacks %q: %s", line, w.Body)
			}
		}
		if w.Code != http.StatusBadRequest {
			t.Error(w.Code)
		}
		n.has(tenantID, append(want, `{__name__="good", cluster="eu"}`)...)
	})
}

// TestRelabellingCannotMultiplyLabelsWithoutEnd uses rules that would expand 100 bytes of labels to
// terabytes.
func TestRelabellingCannotMultiplyLabelsWithoutEnd(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		double := rewrite(func(c *relabel.Config) {
			c.SourceLabels, c.TargetLabel, c.Replacement = model.LabelNames{"a"}, "a", "$1$1"
		})
		n := single(t, nil, func(tn *view.Tenant) { tn.Relabel = slices.Repeat([]*relabel.Config{double}, 60) })
		at := now()
		text := n.mustPost(request(sampleAt(at, "__name__", "long", "a", strings.Repeat("x", 100)), sampleAt(at, "__name__", "up")), http.StatusBadRequest)
		if !strings.Contains(text, "1 of 2 samples refused for good, 1 stored") || !strings.Contains(text, `relabelling could make the labels longer than 1 MiB together: 1, {__name__="long", a="xx`) {
			t.Error(text)
		}
		n.has(tenantID, `{__name__="up"}`)
	})
}

// Samples dropped by relabelling must count as written, or Prometheus reports them as failed.
func TestDroppedSamplesCountAsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Relabel = []*relabel.Config{dropping("go_.*")} })
		at := now()
		of := func(name string) prompb.TimeSeries {
			ts := sampleAt(at, "__name__", name)
			ts.Exemplars = []prompb.Exemplar{{Labels: []prompb.Label{{Name: "trace_id", Value: "x"}}, Value: 1, Timestamp: at}}
			return ts
		}
		native := func(name string) prompb.TimeSeries {
			ts := sampleAt(at, "__name__", name)
			ts.Samples, ts.Histograms = nil, []prompb.Histogram{prompb.FromIntHistogram(at, tsdbutil.GenerateTestHistogram(1))}
			return ts
		}
		old := sampleAt(5, "__name__", "old")
		for _, c := range []struct {
			name    string
			req     *prompb.WriteRequest
			code    int
			written string
			refused int64
		}{
			{"some", request(of("go_gc"), of("up"), native("go_h"), native("h")), http.StatusNoContent, "2 2 2", 0},
			{"all", request(of("go_gc"), native("go_h")), http.StatusNoContent, "1 1 1", 0},
			{"some, and one is refused", request(of("go_gc"), of("up"), old, native("go_h")), http.StatusBadRequest, "2 1 2", 1},
			{"all, and one is refused", request(of("go_gc"), old), http.StatusBadRequest, "1 0 1", 2},
		} {
			w := n.postV2(writetest.V2(t, c.req))
			if w.Code != c.code || writtenOf(w) != c.written {
				t.Errorf("%s: %d, written %s, want %s: %s", c.name, w.Code, writtenOf(w), c.written, w.Body)
			}
			if senders, _ := n.ing.Account.Senders(tenantID, 1); len(senders) != 1 || senders[0].Refused != c.refused {
				t.Errorf("%s: the senders are %+v, want %d refused samples", c.name, senders, c.refused)
			}
			if total := n.ing.Account.Totals(); total.Refused != uint64(c.refused) {
				t.Errorf("%s: %d samples count as refused, want %d", c.name, total.Refused, c.refused)
			}
		}
	})
}

// Dropped samples count as written even if the tenant's remaining series are refused for exceeding
// its per-request limit.
func TestDroppedSamplesCountAsWrittenInARefusedPart(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {Relabel: []*relabel.Config{dropping("go_.*")}, Limits: limits.Values{SeriesPerRequest: 1}}}, nil)
		at := now()
		w := n.postV2(writetest.V2(t, request(
			sampleAt(at, "__name__", "go_gc", "team", "a"), sampleAt(at, "__name__", "up", "team", "a"), sampleAt(at, "__name__", "down", "team", "a"), sampleAt(at, "__name__", "up"),
		)))
		if w.Code != http.StatusBadRequest || writtenOf(w) != "2 0 0" || !strings.Contains(w.Body.String(), "2 of 3 samples refused for good, 1 stored") {
			t.Errorf("%d, written %s: %s", w.Code, writtenOf(w), w.Body)
		}
	})
}

// The extra memory for the relabelled copy must not cause the refusal of a request that is within
// all limits.
func TestRequestWithinAllLimitsIsTakenWithRules(t *testing.T) {
	testkit.Long(t)
	at := testkit.Epoch.UnixMilli()
	wide := make([]prompb.TimeSeries, 7<<10) // 7 MiB of series, within the request limit of 8 MiB
	for k := range wide {
		wide[k] = sampleAt(at, "__name__", "m", "i", fmt.Sprint(k), "x", strings.Repeat("x", 990))
	}
	narrow := make([]prompb.TimeSeries, 60<<10)
	for k := range narrow {
		narrow[k] = sampleAt(at, "__name__", "m", "i", fmt.Sprint(k), "job", strings.Repeat("x", 60))
	}
	for name, rules := range map[string][]*relabel.Config{
		"no rules": nil, "rules that change nothing": {without("nothing")}, "rules that add labels": {setting("cluster", strings.Repeat("y", 60))},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				n := single(t, func(c *Config) { c.MemoryBudget, c.MemoryInUse = 128<<20, func(bool) int64 { return 0 } }, func(tn *view.Tenant) { tn.Relabel = rules })
				for _, series := range [][]prompb.TimeSeries{wide, narrow} {
					n.mustPost(request(series...), http.StatusNoContent)
					if w := n.postV2(writetest.V2(t, request(series...))); w.Code != http.StatusNoContent {
						t.Errorf("remote write 2.0: %d %s", w.Code, w.Body)
					}
				}
				if inside, _ := n.ing.admission.Decoded.Usage(); inside != 0 {
					t.Errorf("%d bytes are still reserved", inside)
				}
			})
		})
	}
}
