package server

import (
	"context"
	"errors"
)

// reloadOnSignal reloads the configuration files for each signal, until ctx ends.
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
			n.log.Info("configuration reloaded", "needs_restart", "flags, variables, and the configuration of bucket and tracing")
		}
	}
}

// reload reads the files that may change while the node runs. Certificates are also read for
// each handshake; here they are only checked, so that the log reports a mistake at once.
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
