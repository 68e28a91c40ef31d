//go:build integration

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// balancerArgs are the arguments that run each load balancer in the foreground with the file "conf"
// in its working directory.
var balancerArgs = map[string][]string{
	"haproxy": {"-db", "-f", "conf"},
	"nginx":   {"-e", "stderr", "-p", "./", "-c", "conf"},
}

// balancerConfigs holds load balancer configurations with the settings that the test needs. EXAMPLE
// is a placeholder for the example from docs/load-balancers.md. Each response gets a header that lists the
// nodes that the balancer tried.
var balancerConfigs = map[string]string{
	"haproxy": `EXAMPLE
  stats uri /balancer
  http-response set-header Asked %si:%sp
`,
	"nginx": `
daemon off;
master_process off;
pid pid;
events {}
http {
  access_log off;
  client_body_temp_path body;
  proxy_temp_path proxy;
  fastcgi_temp_path fastcgi;
  uwsgi_temp_path uwsgi;
  scgi_temp_path scgi;
  add_header Asked $upstream_addr always;
EXAMPLE}`,
}

func needBalancers(t *testing.T) {
	t.Helper()
	for program := range balancerArgs {
		testkit.Program(t, program)
	}
}

// TestOneTenantsErrorsTakeNoNodeFromALoadBalancer sends writes from the standby Prometheus of an HA
// pair, which must wait for the preferred one, and queries whose results cannot be complete. Every
// node responds to both with 503, which must not make the load balancer mark it as down.
func TestOneTenantsErrorsTakeNoNodeFromALoadBalancer(t *testing.T) {
	t.Parallel()
	needBalancers(t)
	b := slottedBed(t, 3, 3, fewSlots)
	b.cli(0, "ring", "create", "hard", "--tenants", "fragile", "--nodes", "n2,n3", "--replication-factor", "2")
	b.cli(0, "tenant", "create", "pair", "--ha", "--ha-failover", "1h")
	b.settle()
	of := func(sender string) sample {
		return sample{labels.FromStrings("__name__", "of_"+sender, "__replica__", sender, "cluster", "c"), time.Now().UnixMilli(), 1}
	}
	testkit.Eventually(b.t, "a is preferred", func() error {
		b.write(0, "pair", of("a"))
		if status := b.cli(0, "cluster", "status", "-o", "json"); !strings.Contains(status, `"preferred"`) {
			return errors.New(status)
		}
		return nil
	})
	b.write(0, "fragile", of("a"))
	balancers := []*balancer{b.balancedBy("haproxy"), b.balancedBy("nginx")}
	refusedThrice := func(method, path, tenant string, raw []byte) {
		for _, lb := range balancers {
			for range 3 {
				header := map[string]string{"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "THANOS-TENANT": tenant}
				a, err := fleet.Ask(t.Context(), http.DefaultClient, method, "http://"+lb.address+path, header, raw)
				require.NoError(t, err)
				require.Equal(t, http.StatusServiceUnavailable, a.Status, "%s", a.Body)
			}
			lb.write()
		}
	}
	refusedThrice(http.MethodPost, "/api/v1/receive", "pair", snappy.Encode(nil, body(of("b"))))
	b.stop(2)
	b.write(0, "team-a", of("a"))
	refusedThrice(http.MethodGet, "/api/v1/query?query=of_a", "fragile", nil)

	b.start(2)
	b.stop(1) // nginx now gets a refused connection before or after n1's 503
	for range 4 {
		code, text := b.callerOf("http://"+balancers[1].address, "").send(http.MethodPost, "/api/v1/query", []byte("query=of_a"),
			"THANOS-TENANT", "fragile", "Content-Type", "application/x-www-form-urlencoded")
		require.Equal(t, http.StatusServiceUnavailable, code, text)
		require.Contains(t, text, `"errorType":"unavailable"`)
	}
}

// TestLoadBalancersLoseNoWrite runs the documented load balancer examples while a node stops, then
// accepts connections without responding, and then recovers. The client never retries.
func TestLoadBalancersLoseNoWrite(t *testing.T) {
	t.Parallel()
	needBalancers(t)
	b := slottedBed(t, 3, 3, fewSlots)
	haproxy, nginx := b.balancedBy("haproxy"), b.balancedBy("nginx")
	haproxy.writesTo(0)
	nginx.writesTo(0)

	b.stop(0)
	for range 6 {
		haproxy.write()
		nginx.write()
	}
	silent, err := net.Listen("tcp", b.nodes[0].cfg.Write)
	require.NoError(t, err)
	for range 2 { // nginx alternates between the nodes, so one of two writes tries the unresponsive node first
		nginx.write()
	}
	require.NoError(t, silent.Close())
	haproxy.finds("n1", "DOWN")

	b.start(0)
	haproxy.finds("n1", "UP")
	haproxy.writesTo(0)
	nginx.writesTo(0)
	for _, lb := range []*balancer{haproxy, nginx} {
		require.Equal(t, map[string]float64{"{}": float64(lb.written)}, b.query(1, "-t", "team-a", "sum(count_over_time("+lb.metric+"[1h]))"))
	}
}

// balancer is a running load balancer in front of the first two nodes.
type balancer struct {
	*bed
	address string
	metric  string // name of the series that gets one sample per write
	since   int64  // time of the first sample
	written int
	kill    func()
}

// balancedBy starts a load balancer with the example from docs/load-balancers.md, replacing only addresses
// and ports.
func (b *bed) balancedBy(program string) *balancer {
	b.t.Helper()
	return b.startBalancer(program, balancerExamples(b.t, program)[0], freeAddress(b.t, b.net+".100"))
}

// balancerExamples returns the manual's configuration of a program, and its lines for TLS.
func balancerExamples(t *testing.T, program string) (examples []string) {
	for _, block := range fencedBlock.FindAllStringSubmatch(readDoc(t, "docs/load-balancers.md"), -1) {
		if block[1] == program {
			examples = append(examples, block[2])
		}
	}
	require.Len(t, examples, 2)
	return examples
}

func (b *bed) startBalancer(program, example, address string) *balancer {
	b.t.Helper()
	conf := strings.Replace(balancerConfigs[program], "EXAMPLE", b.readdressed(example, address), 1)
	cmd := exec.Command(program, balancerArgs[program]...)
	cmd.Dir = b.t.TempDir()
	require.NoError(b.t, os.WriteFile(filepath.Join(cmd.Dir, "conf"), []byte(conf), 0o600))
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	require.NoError(b.t, cmd.Start())
	kill := func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	b.t.Cleanup(func() {
		kill()
		if b.t.Failed() {
			b.t.Logf("%s with\n%s\nsays:\n%s", program, conf, log.String())
		}
	})
	testkit.Eventually(b.t, program+" listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	return &balancer{
		bed: b, kill: kill, address: address, metric: program + address[strings.LastIndexByte(address, ':'):], since: time.Now().Add(-time.Minute).UnixMilli(),
	}
}

// readdressed rewrites a load balancer example to listen on the given address and forward to the
// test's nodes.
func (b *bed) readdressed(example, address string) string {
	var out strings.Builder
	for line := range strings.Lines(example) {
		line = strings.NewReplacer("listen 19291", "listen "+address, "bind :19291", "bind "+address).Replace(line)
		for i, n := range b.nodes {
			if node := fmt.Sprintf("10.0.0.%d:19291", i+1); strings.Contains(line, node) {
				_, operator, err := net.SplitHostPort(n.cfg.HTTP)
				require.NoError(b.t, err)
				line = strings.NewReplacer(node, n.cfg.Write, "port 10902", "port "+operator).Replace(line)
			}
		}
		out.WriteString(line)
	}
	return out.String()
}

// write sends a sample, which must be acknowledged, and returns the addresses of the nodes that the
// balancer tried.
func (lb *balancer) write() (asked string) {
	lb.t.Helper()
	raw := snappy.Encode(nil, body(batch(lb.metric, 1, lb.since+int64(lb.written))...))
	header := map[string]string{"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "THANOS-TENANT": "team-a"}
	ctx, cancel := context.WithTimeout(lb.t.Context(), 30*time.Second) // Prometheus' default remote_timeout
	defer cancel()
	a, err := fleet.Ask(ctx, http.DefaultClient, http.MethodPost, "http://"+lb.address+"/api/v1/receive", header, raw)
	require.NoError(lb.t, err)
	require.Equal(lb.t, http.StatusNoContent, a.Status, "%s, by %s", a.Body, a.Header.Get("Asked"))
	lb.written++
	return a.Header.Get("Asked")
}

// writesTo writes until the balancer forwards a request to node i.
func (lb *balancer) writesTo(i int) {
	lb.t.Helper()
	node := lb.nodes[i].cfg
	testkit.Eventually(lb.t, lb.metric+" asks "+node.Name, func() error {
		if asked := lb.write(); !strings.HasSuffix(asked, node.Write) {
			return fmt.Errorf("asked %s", asked)
		}
		return nil
	})
}

// finds waits until HAProxy's health checks report a node in the given state, UP or
// DOWN.
func (lb *balancer) finds(node, state string) {
	lb.t.Helper()
	testkit.Eventually(lb.t, "haproxy finds "+node+" "+state, func() error {
		a, err := fleet.Ask(lb.t.Context(), http.DefaultClient, http.MethodGet, "http://"+lb.address+"/balancer;csv", nil, nil)
		if err == nil && !regexp.MustCompile(`(?m)^muster,`+node+`,.*,`+state+`,`).Match(a.Body) {
			err = fmt.Errorf("%s", a.Body)
		}
		return err
	})
}
