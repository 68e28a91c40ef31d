package ingest

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/muster-metrics/muster/ingest/account"
)

// UnknownPaths returns the handler for HTTP paths that do not exist. Most senders drop their
// samples after a 404, so the response lists the correct paths, and the sender is recorded for
// operators. The tenantOf callback returns the tenant that a request may write to, or "" if there
// is none.
func UnknownPaths(i *Ingester, tenantOf func(*http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text := fmt.Sprintf("%s %s does not exist: send remote write to /api/v1/receive, OTLP metrics to /api/v1/otlp/v1/metrics, text to /api/v1/import/prometheus, and queries to /api/v1/query",
			r.Method, account.Excerpt(r.URL.Path))
		if r.Method == http.MethodPost {
			who := account.SourceOf(r, tenantOf(r))
			if v := i.fence.Latest(); v == nil || !v.Knows(who.Tenant) {
				who.Tenant = ""
			}
			i.Account.UnknownPath(who, r.URL.Path, text)
		}
		e := (&otlpRequest{})
		if speaksOTLP(r) {
			e.media = mediaProtobuf
			if strings.HasPrefix(r.Header.Get("Content-Type"), mediaJSON) {
				e.media = mediaJSON
			}
			e.respond(w, http.StatusNotFound, text)
			return
		}
		respond(w, http.StatusNotFound, "", []byte(text+"\n"))
	})
}

// speaksOTLP reports whether a request to an unknown path seems to come from an OTLP exporter.
// Exporters log only responses in OTLP's format.
func speaksOTLP(r *http.Request) bool {
	path := r.URL.Path
	return strings.Contains(path, "otlp") || strings.HasSuffix(path, "/v1/metrics") || strings.HasSuffix(path, "/v1/logs") || strings.HasSuffix(path, "/v1/traces")
}
