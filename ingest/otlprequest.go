package ingest

import (
	"context"
	"fmt"
	"mime"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/otlp"
	"github.com/muster-metrics/muster/ingest/wire"
)

// otlpRequest is the state of one OTLP request. The request is written like any other, and the
// response is converted to OTLP's format. OTLP senders do not mark retries, so every request is
// treated as a possible retry. That is free for in-order samples; other samples are compared with
// the stored ones before they are appended.
type otlpRequest struct {
	warnings *prometheus.CounterVec
	media    string // content type of the request and the response
	points   *otlp.Points
	renames  bool // result of View.Renames
	rejected int  // number of data points with a permanently refused sample
}

const (
	mediaProtobuf = "application/x-protobuf"
	mediaJSON     = "application/json"
)

func (e *otlpRequest) json() bool { return e.media == mediaJSON }

// bodyFormat returns the format of the body from the request headers. For an unsupported format it
// returns a 415 error that lists the supported formats. A missing Content-Encoding means no
// compression.
func (e *otlpRequest) bodyFormat(h http.Header) (bodyFormat, error) {
	m := bodyFormat{protocol: otlpMetrics, otlp: e}
	v := h.Get("Content-Type")
	kind, _, err := mime.ParseMediaType(v)
	if err != nil || kind != mediaProtobuf && kind != mediaJSON {
		return m, unsupported("unsupported content type %q: want %s or %s", v, mediaProtobuf, mediaJSON)
	}
	e.media = kind
	named := strings.ToLower(strings.TrimSpace(strings.Join(h.Values("Content-Encoding"), ", ")))
	switch m.compression = admit.Compressions[named]; m.compression {
	case admit.Gzipped, admit.Zstandard, admit.Identity:
		return m, nil
	case admit.Unnamed:
		if named == "" {
			m.compression = admit.Identity
			return m, nil
		}
	}
	return m, unsupported("unsupported content encoding %q: want gzip, zstd or none", named)
}

// lay reserves the memory needed to decode a decompressed OTLP body, then converts its data points
// to series and adds them to the batch b.
func (e *otlpRequest) lay(ctx context.Context, body []byte, by routingView, lim wire.Limits, b *wire.Batch) error {
	size, err := otlp.Measure(body, e.json())
	if err != nil {
		return err
	}
	if _, err := lim.Grow(int(size)); err != nil {
		return err
	}
	promoted := otlp.Promoted{
		Attributes: by.tenant.Promoted, Scopes: by.tenant.PromoteScopes,
		Sources: by.view.SourceLabels, SplitLabel: by.view.SplitLabel, Renames: e.renames,
	}
	points, warnings, err := otlp.Lay(ctx, body, e.json(), promoted, lim, b)
	if err != nil {
		return err
	}
	e.points = points
	for category, n := range warnings {
		e.warnings.WithLabelValues(category).Add(float64(n))
	}
	return nil
}

// answer converts a remote write status and message to their OTLP equivalents. The status is 200 if
// at least one data point was stored completely and no retry is needed.
func (e *otlpRequest) answer(out *account.Result, status int, text string) (int, string) {
	switch status {
	case http.StatusNoContent:
		return http.StatusOK, e.warning()
	case http.StatusBadRequest:
	default:
		return status, text
	}
	if out.EachRefused != nil {
		out.EachRefused(e.points.Refuse)
	}
	rejected := e.points.Rejected()
	_, reasons, _ := strings.Cut(text, "; ") // drops the leading summary, which counts samples instead of data points
	text = fmt.Sprintf("%d of %d data points rejected (samples by reason); %s", rejected, e.points.Total, reasons)
	if rejected > 0 && rejected == e.points.Total {
		return status, text
	}
	e.rejected = rejected
	if warning := e.warning(); warning != "" {
		text = strings.TrimSuffix(text, "\n") + "; " + warning
	}
	return http.StatusOK, text
}

// warning returns the message for a request whose data would give wrong query results, or "".
func (e *otlpRequest) warning() string {
	text := ""
	if e.points.MergedScopes != "" {
		text += fmt.Sprintf("; different scopes are merged into the same series of %q: set the tenant's otlp.promote_scope_metadata", e.points.MergedScopes)
	}
	if e.points.Delta != "" {
		text += fmt.Sprintf("; metrics such as %q have delta temporality, so rate and increase cannot be used: "+
			"send cumulative data, for example with the collector's deltatocumulative processor, or query with sum_over_time", e.points.Delta)
	}
	return strings.TrimPrefix(text, "; ")
}

// recordWarnings records the causes of a request's warning for the cluster status.
func (e *otlpRequest) recordWarnings(a *account.Account, q *account.Request) {
	if q.Result.Stored == 0 {
		return
	}
	tenant := q.Tenant
	if !q.Known {
		tenant = ""
	}
	a.Misleading(tenant, e.points.Delta, e.points.MergedScopes)
}

// respond sends the response in OTLP's format, or as plain text if the request's content type was
// not one of OTLP's.
func (e *otlpRequest) respond(w http.ResponseWriter, status int, text string) {
	body := []byte(text)
	if e.media != "" {
		text = strings.TrimSuffix(text, "\n")
		var err error
		if status == http.StatusOK {
			for _, warning := range w.Header().Values("Muster-Warning") { // senders log only the body
				text = strings.TrimPrefix(text+"; "+warning, "; ")
			}
			body, err = otlp.Stored(e.json(), e.rejected, text)
		} else {
			body, err = otlp.Failed(e.json(), status, text)
		}
		if err != nil { // marshalling fails only for invalid UTF-8, which the text never contains
			body = nil
		}
	}
	respond(w, status, e.media, body)
}
