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
		if err := errors.Join(n.ports.Reload(), n.reloadAlertmanagers()); err != nil {
			n.log.Error("configuration reload failed", "err", err)
		} else {
			n.log.Info("configuration reloaded", "needs_restart", "flags, environment variables, bucket and tracing configuration")
		}
	}
}

// reloadAlertmanagers keeps the previous configuration if the file is invalid.
func (n *Node) reloadAlertmanagers() error {
	if n.cfg.ReadAlertmanagers == nil {
		return nil
	}
	sections, err := n.cfg.ReadAlertmanagers()
	if err == nil {
		n.notifier.SetAlertmanagers(sections)
	}
	return err
}
