package ingest

import (
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/admit"
)

// extraLabelParameter is VictoriaMetrics' name of the parameter that sets a label on every series.
const extraLabelParameter = "extra_label"

// parseParameters returns the extra labels in the query of a write's URL. As in VictoriaMetrics, the last value of a
// name wins, and an empty value has no effect.
func parseParameters(query string, f protocol) (labels.Labels, error) {
	none := labels.EmptyLabels()
	if query == "" {
		return none, nil
	}
	extra := map[string]string{}
	for pair := range strings.SplitSeq(query, "&") {
		name, _, _ := strings.Cut(pair, "=")
		name, _ = url.QueryUnescape(name) // ParseQuery reports the error
		if pair == "" || f != textFormat && !mayChangeSamples(name) {
			continue
		}
		params, err := url.ParseQuery(pair)
		if err != nil {
			return none, admit.Refusef(http.StatusBadRequest, "invalid URL parameters: %v; percent-encode their values", err)
		}
		if name != extraLabelParameter {
			return none, admit.Refusef(http.StatusBadRequest, "unknown parameter %.80q: want only extra_label=NAME=VALUE", name)
		}
		text := params.Get(name)
		label, value, ok := strings.Cut(text, "=")
		if !ok || label == "" || !utf8.ValidString(text) {
			return none, admit.Refusef(http.StatusBadRequest, "invalid extra_label %.80q: want NAME=VALUE in UTF-8", text)
		}
		if value != "" {
			extra[label] = value
		}
	}
	return labels.FromMap(extra), nil
}

// mayChangeSamples reports whether the sender of a parameter expects it to label, filter or shift its samples. That
// includes the misspellings of extra_label. Proxies add other parameters to remote write and OTLP, which must pass.
func mayChangeSamples(name string) bool {
	name = strings.ToLower(name)
	return strings.HasPrefix(name, "extra") || strings.Contains(name, "label") || strings.HasPrefix(name, "match") || name == "timestamp"
}
