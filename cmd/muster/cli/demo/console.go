package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/manual"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// newConsole returns a console on a loopback port. The console prints a one-time URL for each
// browser window.
func (d *demo) newConsole(ctx context.Context) (*console.Local, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return console.NewLocal(l, console.Node{
		Manual: manual.Serve(http.NotFoundHandler()),
		URL:    &url.URL{Scheme: "http", Host: "muster"},
		// Keep-alive is off because an idle connection may lead to a node that has since hung.
		Transport:   newAdviceTransport(&http.Transport{DialContext: d.responding.dial, DisableKeepAlives: true}, d.fleet.Nodes),
		Unreachable: func(err error) any { return map[string]string{"error": "no demo node responds: " + err.Error()} },
	}, func(address string) { d.printf("Open the console in a browser:  %s\n", address) }), nil
}

// failoverDialer dials the first node that passes a health check, because users kill and stop nodes
// during a demo.
type failoverDialer struct {
	nodes []*fleet.Node
	turn  atomic.Int64 // index of the node that responded last
}

// healthCheckTimeout is the timeout of the health check that detects a hung node.
const healthCheckTimeout = time.Second

func (a *failoverDialer) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	n, err := a.node(ctx)
	if err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(n.Dir, server.SocketName))
}

// node returns a node that responds, preferably the same as last time.
func (a *failoverDialer) node(ctx context.Context) (*fleet.Node, error) {
	var errs []error
	first := a.turn.Load()
	for i := range int64(len(a.nodes)) {
		n := a.nodes[(first+i)%int64(len(a.nodes))]
		checkCtx, cancel := context.WithTimeout(ctx, healthCheckTimeout)
		_, err := n.Get(checkCtx, "/-/healthy") // dialing is not enough: a stopped process still accepts connections
		cancel()
		if err == nil {
			a.turn.Store(first + i)
			return n, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", n.Name, err))
	}
	return nil, errors.Join(errs...)
}
