package ingest

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// boundToWeb7 makes each request come from a token with the label host="web-7", shortly after the raise to version 11.
func boundToWeb7(v *view.View) {
	v.SourceLabels = true
	v.SourceLabelsFrom = now() - 1000
	v.BoundLabels = func(context.Context) labels.Labels { return labels.FromStrings("host", "web-7") }
}

func TestAWriterCannotChooseItsLabel(t *testing.T) {
	derive := rewrite(func(c *relabel.Config) { c.SourceLabels, c.TargetLabel = model.LabelNames{"wish"}, "host" })
	dropOthers := rewrite(func(c *relabel.Config) {
		c.Action, c.SourceLabels, c.Regex = relabel.Keep, model.LabelNames{"host"}, relabel.MustNewRegexp("web-7")
	})
	for name, tenant := range map[string]view.Tenant{
		"no rules":                      {},
		"a rule derives the label":      {Relabel: []*relabel.Config{derive}},
		"a rule removes the label":      {Relabel: []*relabel.Config{without("host")}},
		"a rule sees the token's label": {Relabel: []*relabel.Config{dropOthers}},
		"ha":                            {HA: &sendergroup.Options{ReplicaLabel: "__replica__", ClusterLabels: []string{"host"}, MaxGroups: 10}},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				n := split(t, map[string]view.Tenant{tenantID: tenant}, func(v *view.View) {
					boundToWeb7(v)
					v.SplitLabel = ""
				})
				n.mustPost(request(sampleAt(now(), "__name__", "own", "host", "web-8", "wish", "web-8"), sampleAt(now(), "__name__", "none")), http.StatusNoContent)
				n.post(request(sampleAt(now(), "__name__", "none", "host", "web-8", "host", "web-9")))
				w := n.post(request(sampleAt(now(), "__name__", "extra")), withQuery("extra_label=host=web-8&extra_label=site=x"))
				require.Equal(t, http.StatusNoContent, w.Code)
				n.mustPush("extra_label=host=", `text{host="web-8"} 1`, http.StatusNoContent)
				n.has(tenantID, `{__name__="own", host="web-7", wish="web-8"}`, `{__name__="none", host="web-7"}`,
					`{__name__="extra", host="web-7", site="x"}`, `{__name__="text", host="web-7"}`)
			})
		})
	}
}

func TestBoundLabelsReachEachProtocolAndTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		tenant := view.Tenant{Relabel: []*relabel.Config{dropping("dropped")}}
		tenant.Limits.Exemplars = 100
		n := split(t, map[string]view.Tenant{tenantID: tenant, "a": {}}, boundToWeb7)
		n.mustPost(request(sampleAt(now(), "__name__", "up", "host", "web-8", "team", "a"), sampleAt(now(), "__name__", "dropped")), http.StatusNoContent)
		n.has("a", `{__name__="up", host="web-7"}`)
		n.has(tenantID)

		code, text, _ := n.sendV2(requestWithExemplars(1, now()))
		require.Equal(t, http.StatusNoContent, code, text)
		require.Len(t, n.storage.exemplars(), 1)
		require.Contains(t, n.storage.exemplars()[0], `host="web-7"`)
		require.Equal(t, http.StatusOK, n.export(inOTLP(t, gauges(now(), "load"))).Code)
		require.Greater(t, len(n.storage.content(tenantID)), 1)
		for series := range n.storage.content(tenantID) {
			require.Contains(t, series, `host="web-7"`)
		}
	})
}

func TestABoundWriterDoesNotSeeOtherMetricsLimits(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var tenant view.Tenant
		tenant.Limits.SeriesPerMetric = &clusterpb.SeriesPerMetric{Default: 5, Metrics: []*clusterpb.MetricLimit{{Name: "hidden", Series: 7}}}
		n := split(t, map[string]view.Tenant{tenantID: tenant}, boundToWeb7)
		n.storage.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_METRIC_LIMIT }
		w := n.post(request(sampleAt(now(), "__name__", "own")))
		require.Equal(t, http.StatusBadRequest, w.Code)
		require.Contains(t, w.Body.String(), `metric "own" would exceed its series_per_metric limit of 5`)
		require.NotContains(t, w.Body.String(), "hidden")
	})
}

func TestABoundWriterCannotJoinAnotherSendersGroup(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		n := p.nodes[0]
		send := func(sender string, bound ...string) int {
			p.mu.Lock()
			p.revision++
			v := p.view(n, p.revision, p.slots, map[string]view.Tenant{tenantID: p.tenant})
			v.BoundLabels = func(context.Context) labels.Labels { return labels.FromStrings(bound...) }
			n.ing.SetView(v)
			p.mu.Unlock()
			return n.post(from(sender, now(), "up")).Code
		}
		require.Equal(t, http.StatusNoContent, send("x", "host", "web-7"))
		require.Equal(t, http.StatusNoContent, send("a", "host", "web-8"), "another token must not become a standby")
		require.Equal(t, http.StatusNoContent, send("a"), "an unbound token must not become a standby")
		require.Equal(t, http.StatusNoContent, send("x", "host", "web-7"))

		require.Equal(t, http.StatusServiceUnavailable, p.nodes[0].post(from("y", now(), "other")).Code, "the same labels form a pair")
		require.Equal(t, http.StatusNoContent, send("b", "cluster", "eu"), "a bound cluster label names the unbound group, which has the sample")
		require.Len(t, p.tenant.Groups, 3)
	})
}

func TestABoundReplicaLabelIsKept(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		p := newPairBed(t, 3)
		p.tenant.HA.ReplicaLabel = "host"
		n := p.nodes[0]
		v := p.view(n, p.revision+1, p.slots, map[string]view.Tenant{tenantID: p.tenant})
		boundToWeb7(v)
		n.ing.SetView(v)
		n.mustPost(request(sampleAt(now(), "__name__", "up", "cluster", "eu")), http.StatusNoContent)
		require.Empty(t, p.tenant.Groups, "the writer must not become the preferred sender of other hosts")
		testkit.Eventually(t, "the replica has the series with its label", func() error {
			if stored := n.storage.content(tenantID); stored[`{__name__="up", cluster="eu", host="web-7"}`] == nil {
				return fmt.Errorf("stored: %v", stored)
			}
			return nil
		})
	})
}
