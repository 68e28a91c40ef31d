package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// startPrometheus runs a Prometheus that takes remote writes, and returns when it answers queries.
func startPrometheus(ctx context.Context, binary, dir string) (s server, stop func(), err error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return s, nil, err
	}
	config := filepath.Join(dir, "prometheus.yml")
	if err := errors.Join(l.Close(), os.MkdirAll(dir, 0o700), os.WriteFile(config, nil, 0o600)); err != nil {
		return s, nil, err
	}
	cmd := exec.CommandContext(ctx, binary, "--config.file", config, "--storage.tsdb.path", dir, "--web.listen-address", l.Addr().String(),
		"--web.enable-remote-write-receiver", "--log.level", "error")
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return s, nil, err
	}
	stop = func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	s = server{name: "Prometheus", url: "http://" + l.Addr().String(), pids: []int{cmd.Process.Pid}}
	for range 300 {
		if _, err = s.get(ctx, "labels"); err == nil {
			return s, stop, nil
		}
		if fleet.Rest(ctx, 100*time.Millisecond) != nil {
			break
		}
	}
	stop()
	return s, nil, fmt.Errorf("%s does not answer: %w", binary, err)
}
