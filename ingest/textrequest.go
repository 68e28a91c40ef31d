package ingest

import (
	"net/http"
	"net/url"
	"strings"
	"unicode/utf8"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/promtext"
)

// extraLabelParameter is VictoriaMetrics' name of the parameter that sets a label on every series.
const extraLabelParameter = "extra_label"

// textBodyFormat returns the format of a request in Prometheus' text format or OpenMetrics. It
// accepts nearly every content type, because curl and HTTP libraries label any body as a form.
func textBodyFormat(h http.Header, query string) (bodyFormat, error) {
	m := bodyFormat{protocol: textFormat, text: &promtext.Options{}}
	kind, _, _ := strings.Cut(strings.ToLower(h.Get("Content-Type")), ";")
	switch kind = strings.TrimSpace(kind); {
	case strings.HasPrefix(kind, "multipart/"):
		return m, unsupported("unsupported content type %.80q: send the file as the body, with curl's --data-binary instead of -F", kind)
	case strings.HasSuffix(kind, "protobuf"):
		return m, unsupported("unsupported content type %.80q: want Prometheus' text format or OpenMetrics; send remote write to /api/v1/receive", kind)
	}
	m.text.OpenMetrics = kind == "application/openmetrics-text"
	named := strings.ToLower(strings.TrimSpace(strings.Join(h.Values("Content-Encoding"), ", ")))
	compression, ok := admit.Compressions[named]
	if !ok || compression == admit.SnappyBlock {
		return m, unsupported("unsupported content encoding %q: want gzip, zstd or none", named)
	}
	m.compression = compression
	var err error
	m.text.Extra, err = parseExtraLabels(query)
	return m, err
}

// parseExtraLabels returns the labels in a URL's query. As in VictoriaMetrics, the last value of a
// name wins, and an empty value has no effect. Every other parameter is refused, because ignoring a
// misspelled name or VictoriaMetrics' timestamp parameter would store wrong samples.
func parseExtraLabels(query string) (map[string]string, error) {
	params, err := url.ParseQuery(query)
	if err != nil {
		return nil, admit.Refusef(http.StatusBadRequest, "invalid URL parameters: %v; percent-encode their values", err)
	}
	for name := range params {
		if name != extraLabelParameter {
			return nil, admit.Refusef(http.StatusBadRequest, "unknown parameter %.80q: want only extra_label=NAME=VALUE", name)
		}
	}
	extra := map[string]string{}
	for _, pair := range params[extraLabelParameter] {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" || !utf8.ValidString(pair) {
			return nil, admit.Refusef(http.StatusBadRequest, "invalid extra_label %.80q: want NAME=VALUE in UTF-8", pair)
		}
		if value != "" {
			extra[name] = value
		}
	}
	return extra, nil
}
