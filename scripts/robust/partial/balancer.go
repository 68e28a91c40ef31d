package partial

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/hosts"
)

const (
	manualPage      = "docs/load-balancers.md"
	balancerName    = "haproxy"
	balancerHost    = hosts.Prefix + ".100"
	balancerAddress = balancerHost + ":19291"
)

// manualExample matches the text before the example's servers, the first server's options, and the remaining text.
var manualExample = regexp.MustCompile("```haproxy\n([^`]*?) +server n1 \\S+(.*)\n(?: +server .*\n)*([^`]*)```")

// balancerConfig returns the manual's configuration, with one server line for each node.
func balancerConfig(nodes []*fleet.Node) (string, error) {
	page, err := os.ReadFile(manualPage)
	if err != nil {
		return "", fmt.Errorf("%w: run this program in the root of the repository", err)
	}
	parts := manualExample.FindStringSubmatch(string(page))
	if parts == nil {
		return "", fmt.Errorf("%s has no HAProxy configuration with a server n1", manualPage)
	}
	var servers strings.Builder
	for _, n := range nodes {
		fmt.Fprintf(&servers, "  server %s %s%s\n", n.Name, n.Write, parts[2])
	}
	return parts[1] + servers.String() + parts[3], nil
}

// startBalancer starts HAProxy on a host of its own, so that faults also affect its requests and health checks.
func (r *run) startBalancer(ctx context.Context) (stop func(), err error) {
	config, err := balancerConfig(r.Fleet.Nodes)
	if err != nil {
		return nil, err
	}
	file := filepath.Join(r.Dir, "haproxy.cfg")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		return nil, err
	}
	if err := r.network.Add(ctx, balancerName, balancerHost); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(r.Dir, "haproxy.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	args := append(hosts.Enter(balancerName), "haproxy", "-db", "-f", file)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := fleet.StartProcess(cmd); err != nil {
		return nil, err
	}
	stop = func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	}
	err = fleet.AwaitWithin(ctx, time.Minute, pollInterval, func(ctx context.Context) error {
		_, err := get(ctx, balancerAddress, "/-/ready", nil)
		return err
	})
	if err != nil {
		stop()
		return nil, fmt.Errorf("start HAProxy: %w: see %s", err, log.Name())
	}
	return stop, nil
}
