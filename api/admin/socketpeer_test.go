//go:build integration

package admin

import (
	"context"
	"net"
	"net/http"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestTheKernelIdentifiesTheCallerOnTheSocket checks that request headers cannot override the
// caller's identity. It needs a real socket, so the node runs on the real clock.
func TestTheKernelIdentifiesTheCallerOnTheSocket(t *testing.T) {
	b := newCluster(t)
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	ok(t, err)
	srv := &http.Server{Handler: b.handler(), ConnContext: ConnContext, ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}}
	t.Cleanup(func() { tr.CloseIdleConnections(); _ = srv.Close(); <-done })
	r := ask(t, &http.Client{Transport: tr}, "http://muster/api/v1/tenants/a", "PUT", "{}", "X-Forwarded-User", "mallory", "Authorization", "Bearer x")
	if r.code != 200 {
		t.Fatalf("%d %s", r.code, r.text)
	}
	me, err := user.Current()
	ok(t, err)
	var events struct{ Events []Event }
	b.call("GET", "/cluster/events", "", 200).as(&events)
	last := events.Events[len(events.Events)-1]
	if last.Action != "tenant created" || last.Actor != me.Username || !strings.HasPrefix(last.Source, "unix socket, uid "+me.Uid+", pid ") {
		t.Errorf("event %+v, want it by %s", last, me.Username)
	}
}
