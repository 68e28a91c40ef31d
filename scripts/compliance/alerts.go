package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	alertModule = "github.com/prometheus/compliance"
	alertTester = alertModule + "/alert_generator/cmd/alert_generator_compliance_tester"
	// alertTenant gets the suite's requests, which name no tenant.
	alertTenant = "default-tenant"
)

// alertmanagerConfig sends the alerts to the suite's port, without the tenant label.
const alertmanagerConfig = `default:
  alert_relabel_configs: [{action: labeldrop, regex: tenant_id}]
  alertmanagers: [{static_configs: [{targets: ["127.0.0.1:%[1]d"]}]}]
`

const testerConfig = `settings:
  remote_write_url: %s
  query_base_url: http://%s
  rules_and_alerts_api_base_url: http://%s
  alert_reception_server_port: %d
`

// testAlerts runs the suite for alert generators with its own rule file. It writes, queries and lists the rules through
// different nodes.
func testAlerts(ctx context.Context, o options, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	tester := filepath.Join(dir, "tester")
	rules, err := buildTester(ctx, o.alertSuite, tester)
	if err != nil {
		return err
	}
	port, err := freePort(ctx)
	if err != nil {
		return err
	}
	alertmanagers := filepath.Join(dir, "alertmanagers.yml")
	if err := os.WriteFile(alertmanagers, fmt.Appendf(nil, alertmanagerConfig, port), 0o600); err != nil {
		return err
	}
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: o.binary, Dir: dir, Nodes: o.nodes, Factor: min(3, o.nodes), Args: []string{"--alertmanager.config-file", alertmanagers},
	})
	if err != nil {
		return err
	}
	defer f.Stop()
	for _, args := range [][]string{
		{"tenant", "create", alertTenant, "--query-offset", "0s"},
		{"rules", "apply", "--tenant", alertTenant, rules},
	} {
		if _, err := f.Nodes[0].CLI(ctx, args...); err != nil {
			return err
		}
	}
	config := filepath.Join(dir, "tester.yml")
	text := fmt.Appendf(nil, testerConfig, f.Nodes[0].WriteURL(), f.Nodes[1%o.nodes].Write, f.Nodes[2%o.nodes].Write, port)
	if err := os.WriteFile(config, text, 0o600); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, tester, "-config-file", config)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the suite for alert generators has failed: %w", err)
	}
	return nil
}

// buildTester builds the suite's program, and returns the path of its rule file.
func buildTester(ctx context.Context, module, binary string) (string, error) {
	if _, err := runGo(ctx, module, "build", "-o", binary, alertTester); err != nil {
		return "", err
	}
	source, err := runGo(ctx, module, "list", "-m", "-f", "{{.Dir}}", alertModule)
	return filepath.Join(source, "alert_generator", "rules.yaml"), err
}

func runGo(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "GOWORK=off")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w", args[0], err)
	}
	return strings.TrimSpace(string(out)), nil
}

func freePort(ctx context.Context) (int, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	return listener.Addr().(*net.TCPAddr).Port, listener.Close()
}
