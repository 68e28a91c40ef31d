package tracing

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAHeaderThatTheCollectorRepeatsIsNotLogged(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "unknown team "+r.Header.Get("X-Team"), http.StatusUnauthorized)
	}))
	defer s.Close()
	c, err := Parse(fmt.Appendf(nil, "{type: OTLP, config: {client_type: http, endpoint: %q, headers: {X-Team: hunter2}}}", s.URL))
	require.NoError(t, err)
	var log bytes.Buffer
	exporter, err := Start(c, "n1", "1", slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	_, span := exporter.Tracer().Start(t.Context(), "write")
	span.End()
	require.NoError(t, exporter.Provider.Shutdown(t.Context()))
	require.Contains(t, log.String(), "unknown team xxxxx")
	require.NotContains(t, log.String(), "hunter2")
}
