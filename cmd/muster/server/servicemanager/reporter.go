package servicemanager

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// statusInterval is how often the node reports to the service manager if no watchdog is configured.
const statusInterval = 10 * time.Second

// reporter notifies the service manager, such as systemd, of the node's startup, status,
// liveness and shutdown.
//
// A node is live if it responds to a trivial request on its own Unix socket. The response needs no
// disk, other node or lock, so a node that waits for those or replays its WALs is not considered
// hung. For the same reason, a node that belongs to no cluster counts as started.
type reporter struct {
	get      func(ctx context.Context, path string) (string, error) // sends a request to the node's own Unix socket
	notify   func(state string)
	interval time.Duration // time between reports, and the timeout of each request
}

// Report notifies the service manager until ctx is canceled. socket is the path of the node's Unix
// socket. Report returns immediately if NOTIFY_SOCKET is not set.
func Report(ctx context.Context, socket string, log *slog.Logger) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	watchdog, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("failed to read the service manager's watchdog settings", "err", err)
	}
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	var warn sync.Once
	r := reporter{
		get: func(ctx context.Context, path string) (string, error) { return firstLine(ctx, transport, path) },
		notify: func(state string) {
			if _, err := daemon.SdNotify(false, state); err != nil {
				warn.Do(func() { log.Warn("failed to notify the service manager", "err", err) })
			}
		},
		interval: cmp.Or(watchdog/3, statusInterval), // a third of the watchdog timeout, so that two liveness checks may fail
	}
	r.run(ctx)
}

// run reports to the service manager until ctx is canceled.
func (r reporter) run(ctx context.Context) {
	tick := time.NewTicker(r.interval)
	defer tick.Stop()
	report := daemon.SdNotifyReady
	for {
		if _, err := r.getWithTimeout(ctx, "/-/healthy"); err == nil {
			r.notify(report)
			report = daemon.SdNotifyWatchdog
		}
		if status, err := r.getWithTimeout(ctx, "/-/ready"); err == nil {
			r.notify("STATUS=" + status)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			r.notify(daemon.SdNotifyStopping + "\nSTATUS=is stopping")
			return
		}
	}
}

func (r reporter) getWithTimeout(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.interval)
	defer cancel()
	return r.get(ctx, path)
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
