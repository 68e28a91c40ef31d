package server

import (
	"context"
)

// reloadOnSignal reloads the configuration files on each signal until ctx is canceled.
func (n *Node) reloadOnSignal(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.cfg.Reload:
		}
		if err := n.ports.Reload(); err != nil {
			n.log.Error("configuration reload failed", "err", err)
		} else {
			n.log.Info("configuration reloaded", "needs_restart", "flags, environment variables, bucket and tracing configuration")
		}
	}
}
