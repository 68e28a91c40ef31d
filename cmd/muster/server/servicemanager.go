package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// statusInterval is how often the node reports to the service manager if no watchdog is configured.
const statusInterval = 10 * time.Second

// serviceReporter notifies the service manager, such as systemd, of the node's startup, status,
// liveness and shutdown.
//
// A node is live if it responds to a trivial request on its own Unix socket. The response needs no
// disk, other node or lock, so a node that waits for those or replays its WALs is not considered
// hung. For the same reason, a node that belongs to no cluster counts as started.
type serviceReporter struct {
	ask      func(ctx context.Context, path string) (string, error) // sends a request to the node's own Unix socket
	tell     func(state string)
	interval time.Duration // time between reports, and the timeout of each request
}

// reportToServiceManager runs a serviceReporter if NOTIFY_SOCKET is set.
func (n *Node) reportToServiceManager(ctx context.Context) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	watchdog, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		n.log.Warn("failed to read the service manager's watchdog settings", "err", err)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", n.DataDir.Join(SocketName))
	}}
	defer transport.CloseIdleConnections()
	var warn sync.Once
	r := serviceReporter{
		ask: func(ctx context.Context, path string) (string, error) { return firstLine(ctx, transport, path) },
		tell: func(state string) {
			if _, err := daemon.SdNotify(false, state); err != nil {
				warn.Do(func() { n.log.Warn("failed to notify the service manager", "err", err) })
			}
		},
		interval: cmp.Or(watchdog/3, statusInterval), // tolerates two failed liveness checks
	}
	r.run(ctx)
}

// run reports to the service manager until ctx is canceled.
func (r serviceReporter) run(ctx context.Context) {
	tick := time.NewTicker(r.interval)
	defer tick.Stop()
	report := daemon.SdNotifyReady
	for {
		if _, err := r.askInTime(ctx, "/-/healthy"); err == nil {
			r.tell(report)
			report = daemon.SdNotifyWatchdog
		}
		if status, err := r.askInTime(ctx, "/-/ready"); err == nil {
			r.tell("STATUS=" + status)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			r.tell(daemon.SdNotifyStopping + "\nSTATUS=is stopping")
			return
		}
	}
}

func (r serviceReporter) askInTime(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.interval)
	defer cancel()
	return r.ask(ctx, path)
}

// firstLine returns the first line of the response to a GET request, regardless of its status code.
func firstLine(ctx context.Context, transport http.RoundTripper, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://muster"+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "", fmt.Errorf("read response: %w", err)
	}
	line, _, found := bytes.Cut(body, []byte("\n"))
	if !found {
		return "", errors.New("response has no complete line")
	}
	return string(line), nil
}
