package console

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func get(path string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	Handler().ServeHTTP(w, r)
	return w
}

func TestEachFileIsServedWithItsHeaders(t *testing.T) {
	require.Contains(t, files(), "/")
	for path, f := range files() {
		w := get(path)
		require.Equal(t, 200, w.Code, path)
		require.Equal(t, f.text, w.Body.Bytes(), path)
		require.NotEmpty(t, w.Header().Get("Content-Type"), "contentTypes does not know %s", path)
		require.Equal(t, "nosniff", w.Header().Get("X-Content-Type-Options"), path)
		require.Contains(t, w.Header().Get("Content-Security-Policy"), "script-src 'self';", path)
		require.Equal(t, 304, get(path, "If-None-Match", w.Header().Get("ETag")).Code, path)
	}
	for _, path := range []string{"/console", "/console/", "/console/index.html", "/console/../console.go", "/api/v1/rings"} {
		require.Equal(t, 404, get(path).Code, path)
	}
}

// TestTheConsoleStaysSmall limits the console's total transfer size to 310 KB.
func TestTheConsoleStaysSmall(t *testing.T) {
	sum := 0
	for _, f := range files() {
		if f.compressed == nil {
			sum += len(f.text)
		}
		sum += len(f.compressed)
	}
	require.Less(t, sum, 310_000)
}

func TestBrowsersGetCompressedFiles(t *testing.T) {
	plain, packed := get("/"), get("/", "Accept-Encoding", "deflate, gzip;q=0.5, br")
	require.Equal(t, "gzip", packed.Header().Get("Content-Encoding"))
	in, err := gzip.NewReader(bytes.NewReader(packed.Body.Bytes()))
	require.NoError(t, err)
	text, err := io.ReadAll(in)
	require.NoError(t, err)
	require.Equal(t, plain.Body.String(), string(text))
	require.NotEqual(t, plain.Header().Get("ETag"), packed.Header().Get("ETag"))
	for _, not := range []string{"", "br", "gzip;q=0", "gzip; q=0.000", "gzipped"} {
		require.Empty(t, get("/", "Accept-Encoding", not).Header().Get("Content-Encoding"), not)
	}
}

func TestTenantsGetTheirOwnPageWithTheSameHeaders(t *testing.T) {
	for _, path := range []string{"/", "/graph?g0.expr=up"} {
		w := httptest.NewRecorder()
		ForTenants(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		require.Contains(t, w.Body.String(), `<html data-audience="tenant"`)
		require.Contains(t, get(path).Body.String(), `<html lang`)
		for name, value := range headers {
			require.Equal(t, value, w.Header().Get(name))
		}
	}
}

func TestOnlyReadingServesFiles(t *testing.T) {
	r := httptest.NewRequest(http.MethodPost, "/", strings.NewReader("x"))
	require.False(t, Serves(r))
}
