package notify

import (
	"encoding/json"
	"net/url"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/util/strutil"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// maxLinkedBytes limits the expression in a generatorURL, which each alert repeats.
const maxLinkedBytes = 16 << 10

// notifications converts a rule's alerts. The tenant label is set last, so that no tenant can forge it.
func notifications(alerts []*rules.Alert, tenantLabel, tenant string, external map[string]string, link string) []*notifier.Alert {
	all := make([]*notifier.Alert, len(alerts))
	b := labels.NewBuilder(labels.EmptyLabels())
	for i, a := range alerts {
		b.Reset(a.Labels)
		for name, value := range external {
			if a.Labels.Get(name) == "" {
				b.Set(name, value)
			}
		}
		exported.Names{tenantLabel}.Rename(b)
		b.Set(tenantLabel, tenant)
		all[i] = &notifier.Alert{Labels: b.Labels(), Annotations: a.Annotations, StartsAt: a.FiredAt, EndsAt: a.ValidUntil, GeneratorURL: link}
		if !a.ResolvedAt.IsZero() {
			all[i].EndsAt = a.ResolvedAt
		}
	}
	return all
}

// generatorURL returns the link to an expression, or "" if the tenant has configured none or it would be too long.
func generatorURL(options state.RuleOptions, tenant, expr string) string {
	link := options.GeneratorURL
	switch {
	case len(expr)*max(strings.Count(link, "{expr}"), 1) > maxLinkedBytes:
		return ""
	case link == "" && options.ExternalURL != "":
		// The console needs the tenant if its user has no tenant token.
		return strings.TrimRight(options.ExternalURL, "/") + strutil.TableLinkForExpression(expr) + "&tenant=" + escape(tenant)
	}
	// Links to Grafana's Explore page have the expression in a JSON string.
	quoted, _ := json.Marshal(expr) // a string cannot fail
	inJSON := escape(string(quoted))
	return strings.NewReplacer(`"{expr}"`, inJSON, "%22{expr}%22", inJSON, "{expr}", escape(expr)).Replace(link)
}

// escape encodes text for any part of a URL.
func escape(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// relabelled applies the alert_relabel_configs of the target, which may be nil.
func (t *Target) relabelled(alerts []*notifier.Alert) (kept []*notifier.Alert) {
	if t == nil || len(t.relabel) == 0 {
		return alerts
	}
	for _, a := range alerts {
		if b := labels.NewBuilder(a.Labels); relabel.ProcessBuilder(b, t.relabel...) {
			changed := *a
			changed.Labels = b.Labels()
			kept = append(kept, &changed)
		}
	}
	return kept
}
