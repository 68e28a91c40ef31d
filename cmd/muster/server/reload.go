package server

import (
	"context"
	"errors"
)

// reloadOnSignal reloads the configuration files on each signal until ctx is canceled.
func (n *Node) reloadOnSignal(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.cfg.Reload:
		}
		if err := n.reload(); err != nil {
			n.log.Error("configuration reload failed", "err", err)
		} else {
			n.log.Info("configuration reloaded", "needs_restart", "flags, environment variables, bucket and tracing configuration")
		}
	}
}

// reload reads the files that may change while the node runs. Certificates are loaded for each
// handshake anyway; reload only validates them, so that a mistake is logged immediately.
func (n *Node) reload() error {
	var errs []error
	if n.doors.web != nil {
		errs = append(errs, n.doors.web.reload())
	}
	if n.cfg.StoreTLS.Cert != "" {
		_, err := n.cfg.StoreTLS.files()
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
