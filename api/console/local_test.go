package console

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// window is a running local console in front of a fake node that echoes each request.
type window struct {
	t       *testing.T
	address string   // base URL, http://127.0.0.1:PORT
	shown   []string // one-time URLs shown so far, oldest first
	node    *httptest.Server
}

func newWindow(t *testing.T) *window {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_ = json.NewEncoder(w).Encode(map[string]any{"line": r.Method + " " + r.URL.String(), "header": r.Header, "body": string(body)})
	}))
	t.Cleanup(node.Close)
	at, err := url.Parse(node.URL)
	require.NoError(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	w := &window{t: t, address: "http://" + l.Addr().String(), node: node}
	ctx, end := context.WithCancel(t.Context())
	local := NewLocal(l, Node{
		URL: at, Transport: node.Client().Transport, Token: "node's token",
		Unreachable: func(error) any { return problem{"the node does not run", "start it"} },
	}, func(address string) { w.shown = append(w.shown, address) })
	ended := make(chan error)
	go func() { ended <- local.Run(ctx) }()
	t.Cleanup(func() { end(); require.NoError(t, <-ended) })
	return w
}

// ask sends a request to the console and returns the status and body. A Host header overrides the
// request's host.
func (w *window) ask(method, path, body string, header ...string) (int, string) {
	w.t.Helper()
	r, err := http.NewRequest(method, w.address+path, strings.NewReader(body))
	require.NoError(w.t, err)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	if host := r.Header.Get("Host"); host != "" {
		r.Host = host
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	require.NoError(w.t, err)
	defer resp.Body.Close()
	var text bytes.Buffer
	_, err = text.ReadFrom(resp.Body)
	require.NoError(w.t, err)
	return resp.StatusCode, text.String()
}

// once returns the secret in the latest one-time URL.
func (w *window) once() string {
	_, secret, _ := strings.Cut(w.shown[len(w.shown)-1], "/#once=")
	return secret
}

// open exchanges a one-time secret for the session token.
func (w *window) open(secret string, header ...string) (int, string) {
	w.t.Helper()
	code, text := w.ask("POST", "/console/session", `{"once":"`+secret+`"}`, header...)
	var a struct{ Token string }
	require.NoError(w.t, json.Unmarshal([]byte(text), &a), text)
	return code, a.Token
}

func TestALocalConsolePassesRequestsOn(t *testing.T) {
	w := newWindow(t)
	code, page := w.ask("GET", "/", "")
	require.Equal(t, 200, code)
	require.Contains(t, page, "<title>")
	_, token := w.open(w.once())
	require.NotEmpty(t, token)
	code, got := w.ask("PUT", "/api/v1/tenants/a%2Fb?dry_run=true", "{}", "Authorization", "Bearer "+token,
		"Origin", w.address, "Cookie", "of=another server", "If-Match", `"7"`)
	require.Equal(t, 200, code)
	var sent struct {
		Line, Body string
		Header     http.Header
	}
	require.NoError(t, json.Unmarshal([]byte(got), &sent))
	require.Equal(t, "PUT /api/v1/tenants/a%2Fb?dry_run=true {}", sent.Line+" "+sent.Body)
	require.Equal(t, "Bearer node's token", sent.Header.Get("Authorization"))
	require.Equal(t, `"7"`, sent.Header.Get("If-Match"))
	require.Empty(t, sent.Header.Get("Cookie")+sent.Header.Get("Origin"))

	w.node.Close()
	code, got = w.ask("GET", "/api/v1/whoami", "", "Authorization", "Bearer "+token)
	require.Equal(t, 502, code)
	require.JSONEq(t, `{"error":"the node does not run","next":"start it"}`, got)
}

// Another local user can see the port and may see a used URL, so each URL must work only once.
func TestAnAddressOpensOneWindow(t *testing.T) {
	w := newWindow(t)
	first := w.once()
	code, token := w.open(first)
	require.Equal(t, 200, code)
	code, again := w.open(first)
	require.Equal(t, 401, code)
	require.Empty(t, again)
	require.Len(t, w.shown, 2)
	require.NotEqual(t, first, w.once())
	code, _ = w.open(w.once())
	require.Equal(t, 200, code)
	code, _ = w.ask("GET", "/api/v1/whoami", "", "Authorization", "Bearer "+token)
	require.Equal(t, 200, code, "the first window stays open")
}

func TestALocalConsoleNeedsItsToken(t *testing.T) {
	w := newWindow(t)
	for _, authorization := range []string{"", "Bearer ", "Bearer x", "Bearer " + w.once(), "Bearer node's token"} {
		code, text := w.ask("GET", "/api/v1/whoami", "", "Authorization", authorization)
		require.Equal(t, 401, code, authorization)
		require.Contains(t, text, "open the latest URL")
	}
	for _, secret := range []string{"", "x"} {
		code, _ := w.open(secret)
		require.Equal(t, 401, code)
	}
	code, _ := w.ask("GET", "/metrics", "")
	require.Equal(t, 404, code, "nothing but files and the API")
}

// With DNS rebinding, another site can point its own host name at this machine and pass the
// browser's same-origin check. The console must reject that host even with a valid token.
func TestALocalConsoleAnswersItsOwnAddressOnly(t *testing.T) {
	w := newWindow(t)
	_, token := w.open(w.once())
	port := w.address[strings.LastIndexByte(w.address, ':'):]
	for _, host := range []string{"example.org" + port, "localhost" + port, "127.0.0.1", "127.0.0.1:1"} {
		for _, path := range []string{"/", "/api/v1/whoami"} {
			code, text := w.ask("GET", path, "", "Host", host, "Authorization", "Bearer "+token)
			require.Equal(t, 403, code, host)
			require.Contains(t, text, w.address)
		}
		code, _ := w.open(w.once(), "Host", host)
		require.Equal(t, 403, code, host)
	}
}

func TestALocalConsoleAnswersItsOwnPageOnly(t *testing.T) {
	w := newWindow(t)
	_, token := w.open(w.once())
	for _, origin := range []string{"http://example.org", "null", "http://127.0.0.1:1", strings.Replace(w.address, "http", "https", 1)} {
		code, _ := w.open(w.once(), "Origin", origin)
		require.Equal(t, 403, code, origin)
		code, _ = w.ask("DELETE", "/api/v1/tenants/a", "", "Origin", origin, "Authorization", "Bearer "+token)
		require.Equal(t, 403, code, origin)
	}
	code, _ := w.open(w.once(), "Origin", w.address)
	require.Equal(t, 200, code)
}
