package account

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// fullMetricKind is the Reason.Kind for samples that series_per_metric refuses.
const fullMetricKind = "series would be new and series_per_metric is reached"

// FullMetric describes a metric whose new series a write has refused because of series_per_metric.
type FullMetric struct {
	Tenant, Name string
	Others       int // number of further metrics whose series the write has refused
	Limits       *clusterpb.SeriesPerMetric
	// Bound is true if the sender's token has labels. The response then omits the commands, which name other metrics.
	Bound bool
}

// Reason returns the Reason for n refused samples, with an example series.
func (m FullMetric) Reason(n int, series string) Reason {
	text := fmt.Sprintf("new series of metric %.*q would exceed its series_per_metric limit", limits.MaxMetricNameBytes, m.Name)
	const remedy = "drop the label that grows"
	advice, note := remedy, ""
	if limit := limits.OfMetric(m.Limits, m.Name); limit > 0 { // a replica may have another version of the limits
		text += fmt.Sprintf(" of %d", limit)
		raised := limits.PerMetricTexts(limits.WithMetric(m.Limits, m.Name, 2*limit))
		advice += fmt.Sprintf(", or raise the limit with `muster tenant set %s --series-per-metric %s`", m.Tenant, shellWord(strings.Join(raised, ",")))
	}
	if m.Others > 0 {
		text += fmt.Sprintf(" (also refused: %d more metrics)", m.Others)
	}
	advice += fmt.Sprintf("; `muster series delete --tenant %s %s` frees the metric's places, and deletes its samples", m.Tenant, m.selector())
	if strings.HasSuffix(m.Name, "_bucket") {
		note = "; quantiles of this histogram are unreliable, because some of its buckets may be missing"
	}
	forSender := advice
	if m.Bound {
		forSender = remedy + ", or ask the operator to raise the limit"
	}
	return Reason{Text: text, Kind: fullMetricKind, Count: n, Series: series, At: "; " + forSender + note, Detail: text + ": " + advice + note}
}

// selector returns a shell word that selects the metric's series, or a placeholder.
func (m FullMetric) selector() string {
	switch {
	case !limits.CanList(m.Name):
		return "SELECTOR"
	case model.LegacyValidation.IsValidMetricName(m.Name):
		return m.Name
	default:
		return `'{"` + m.Name + `"}'`
	}
}

var plainWord = regexp.MustCompile(`^[\w.:,=-]*$`)

// shellWord quotes a text without single quotes for a shell, if necessary.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + text + "'"
}

// statusReason returns the text that the cluster status shows for a kind of refusal. For a full metric it is the latest
// refusal, which names the metric and the commands.
func (h *refusalHistory) statusReason(tenant, kind string) string {
	if kind != fullMetricKind {
		return kind
	}
	recent := h.of(tenant, time.Time{})
	if i := slices.IndexFunc(recent, func(r Refusal) bool { return r.Reason == kind }); i >= 0 {
		return recent[i].Detail
	}
	return kind
}
