package ingest

import (
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/promtext"
	"github.com/muster-metrics/muster/ingest/wire"
)

// bodyFormat is the format of a request body, as declared by the request's headers.
type bodyFormat struct {
	protocol    protocol
	compression admit.Compression
	otlp        *otlpRequest      // nil unless this is an OTLP request
	text        *promtext.Options // nil unless the protocol is textFormat
	extra       labels.Labels     // from the URL's extra_label
	// victoria is true for vmagent and other senders that use the VictoriaMetrics
	// protocol. They retry a request until the status is 2xx, 400, 409 or 415.
	victoria bool
}

// sentStatus replaces a status on which the sender would act wrongly, as the table in docs/write-api.md shows. The
// result is nil if the request failed as a whole.
func (m bodyFormat) sentStatus(status int, r *account.Result) int {
	switch {
	case status == http.StatusTooManyRequests && (m.protocol == remoteWrite1 || m.protocol == remoteWrite2):
		return http.StatusServiceUnavailable // Prometheus drops samples after 429
	case !m.victoria:
		return status
	case status == http.StatusBadRequest && r != nil && m.compression == admit.Zstandard: // vmagent would switch to snappy for good
		return http.StatusConflict
	case status == http.StatusRequestEntityTooLarge, status == http.StatusForbidden && r.OnlyMislabelled(): // vmagent would retry for ever
		return http.StatusConflict
	default:
		return status
	}
}

// protocol identifies the format of a decompressed request body.
type protocol uint8

const (
	remoteWrite1 protocol = iota // prometheus.WriteRequest
	remoteWrite2                 // io.prometheus.write.v2.Request
	otlpMetrics                  // opentelemetry.proto.collector.metrics.v1.ExportMetricsServiceRequest
	textFormat                   // Prometheus' text format or OpenMetrics
)

func (f protocol) String() string {
	return [...]string{"remote write 1.0", "remote write 2.0", "OTLP", "text"}[f]
}

var protocols = map[string]protocol{
	"": remoteWrite1, "prometheus.WriteRequest": remoteWrite1, "io.prometheus.write.v2.Request": remoteWrite2,
}

// bodyFormatOf returns the format of a remote write body from the request headers. For an
// unsupported format it returns a 415 error that lists the supported formats. Like Prometheus, it
// uses only the content type, ignores the version header, and treats a missing content type as
// remote write 1.0.
func bodyFormatOf(h http.Header) (bodyFormat, error) {
	var m bodyFormat
	if v := h.Get("Content-Type"); v != "" {
		kind, params, err := mime.ParseMediaType(v)
		if err != nil || kind != "application/x-protobuf" {
			return m, unsupported("unsupported content type %q: want application/x-protobuf", v)
		}
		var ok bool
		if m.protocol, ok = protocols[params["proto"]]; !ok {
			return m, unsupported("unsupported protobuf message %q: want prometheus.WriteRequest or io.prometheus.write.v2.Request", params["proto"])
		}
	}
	named := strings.Join(h.Values("Content-Encoding"), ", ")
	var ok bool
	if m.compression, ok = admit.Compressions[strings.ToLower(strings.TrimSpace(named))]; !ok {
		return m, unsupported("unsupported content encoding %q: want snappy, zstd, gzip or identity", named)
	}
	if m.protocol == remoteWrite2 && m.compression != admit.SnappyBlock && m.compression != admit.Unnamed {
		return m, unsupported("unsupported content encoding %q: want snappy with remote write 2.0", named)
	}
	m.victoria = strings.HasPrefix(h.Get("User-Agent"), "vmagent") || m.compression == admit.Zstandard && h.Get("X-VictoriaMetrics-Remote-Write-Version") != ""
	return m, nil
}

// setWrittenHeaders sets the response headers that report how many samples, histograms and exemplars a
// quorum has stored; r is nil if nothing was stored. Items dropped by relabelling count as written.
// Remote write 2.0 senders assume that the receiver does not support 2.0 if the headers are
// missing. Remote write 1.0 senders get them only with a 4xx status, where Prometheus would
// otherwise count the whole request as failed.
func (f protocol) setWrittenHeaders(h http.Header, status int, r *account.Result) {
	if f == otlpMetrics || f == textFormat || f == remoteWrite1 && status/100 != 4 {
		return
	}
	if r == nil {
		r = &account.Result{}
	}
	h.Set("X-Prometheus-Remote-Write-Samples-Written", strconv.Itoa(r.Stored-r.Histograms+r.Dropped.Floats))
	h.Set("X-Prometheus-Remote-Write-Histograms-Written", strconv.Itoa(r.Histograms+r.Dropped.Histograms))
	h.Set("X-Prometheus-Remote-Write-Exemplars-Written", strconv.Itoa(r.Exemplars+r.Dropped.Exemplars))
}

// walk parses a decompressed remote write body and adds its series to the batch b.
func (f protocol) walk(body []byte, lim wire.Limits, b *wire.Batch) error {
	if f == remoteWrite2 {
		return wire.WalkV2(body, lim, b)
	}
	return wire.WalkV1(body, lim, b)
}

// frames estimates the size of a body's series once they are encoded for the replicas. In remote
// write 1.0 each series already carries its labels, so the size barely changes. In 2.0 labels are
// references, and in OTLP a histogram is a single data point, so both grow several times. So do
// the short lines of the text format.
func (f protocol) frames(body int64) int64 {
	if f == remoteWrite1 {
		return body + body/16
	}
	return 4 * body
}

func unsupported(format string, args ...any) error {
	return admit.Refusef(http.StatusUnsupportedMediaType, format, args...)
}
