//go:build integration && linux

package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/hosts"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

// hostAddresses are the addresses of the test hosts, which exist only in the test's private network.
var hostAddresses = map[string]string{
	"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3", "balancer": "10.0.0.9", "prometheus": "10.0.0.20", "public": "198.51.100.1",
}

// site runs shell commands on test hosts, each in a directory of its own.
type site struct {
	t     *testing.T
	dir   string
	nodes map[string]*exec.Cmd
	ports int // the number of Prometheus servers so far
}

// onHosts runs a test again in private namespaces, where the nodes have the manual's addresses and ports.
func onHosts(t *testing.T, story func(s *site)) {
	if missing := hosts.Missing(t.Context()); missing != "" {
		testkit.NotRun(t, missing)
	}
	needBalancers(t)
	testkit.Program(t, "prometheus")
	if !hosts.IsPrivate() {
		binary, err := built()
		require.NoError(t, err)
		t.Setenv("MUSTER_BINARY", binary)
		require.NoError(t, hosts.Rerun(t.Context(), "-test.run=^"+t.Name()+"$"))
		return
	}
	network, err := hosts.New(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, network.Close()) })
	dir, err := os.MkdirTemp("", "hosts") // Unix socket paths must be short
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &site{t: t, dir: dir, nodes: map[string]*exec.Cmd{}}
	for host, address := range hostAddresses {
		require.NoError(t, network.Add(t.Context(), host, address))
		require.NoError(t, os.Mkdir(filepath.Join(dir, host), 0o700))
		s.install(host, testOptions["MUSTER_BINARY"])
	}
	story(s)
}

func (s *site) install(host, binary string) {
	link := filepath.Join(s.dir, host, "muster")
	_ = os.Remove(link)
	require.NoError(s.t, os.Symlink(binary, link))
}

func (s *site) shell(host, line string) []string {
	return append(hosts.Enter(host), "sh", "-c", `PATH=$PWD:$PATH; exec `+line)
}

// run retries a command until it succeeds, and returns its stdout and stderr.
func (s *site) run(host, line string) (out, messages string) {
	s.t.Helper()
	testkit.Eventually(s.t, line, func() error {
		var stderr strings.Builder
		args := s.shell(host, line)
		cmd := exec.CommandContext(s.t.Context(), args[0], args[1:]...)
		cmd.Dir = filepath.Join(s.dir, host)
		cmd.Stderr = &stderr
		stdout, err := cmd.Output()
		out = string(stdout)
		messages = stderr.String()
		if err != nil {
			time.Sleep(500 * time.Millisecond)
			return fmt.Errorf("%w: %s%s", err, out, messages)
		}
		return nil
	})
	return out, messages
}

func (s *site) start(host, line string) *exec.Cmd {
	args := s.shell(host, line)
	return startProgram(s.t, filepath.Join(s.dir, host), args[0], args[1:]...)
}

func (s *site) save(host, name, text string) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, host, name), []byte(text), 0o600))
}

// followREADME runs the README's commands for three machines, except for those that contain skip. It returns the messages
// of the token's creation.
func (s *site) followREADME(skip string) (tokenMessages string) {
	var joins []string
	for _, step := range docStep.FindAllStringSubmatch(sectionOf(s.t, "README.md", "A cluster on three machines"), -1) {
		host, line := "n"+step[1], "muster "+step[2]
		switch {
		case strings.Contains(line, skip):
		case strings.HasPrefix(line, "muster server"):
			s.nodes[host] = s.start(host, line)
		case strings.HasPrefix(line, "muster cluster join"):
			s.run(host, joins[0])
			joins = joins[1:]
		default:
			out, messages := s.run(host, line)
			joins = append(joins, regexp.MustCompile(`muster cluster join --token .*`).FindAllString(out, -1)...)
			if strings.Contains(line, "token create") {
				tokenMessages = messages
			}
		}
	}
	return tokenMessages
}

// hostSender is a Prometheus that scrapes itself every second. Its samples have its name as the job.
type hostSender struct {
	*site
	name, address string
}

func (s *site) startSender(host, name, remoteWrite string) hostSender {
	for _, file := range []string{"team-a.token", "muster-ca.pem"} {
		if text, err := os.ReadFile(filepath.Join(s.dir, "n1", file)); err == nil {
			s.save(host, file, string(text))
		}
	}
	s.ports++
	address := fmt.Sprintf("%s:%d", hostAddresses[host], 9090+s.ports)
	s.save(host, name+".yml", fmt.Sprintf("scrape_configs: [{job_name: %s, scrape_interval: 1s, static_configs: [{targets: [%q]}]}]\n%s", name, address, remoteWrite))
	s.start(host, fmt.Sprintf("prometheus --config.file %s.yml --storage.tsdb.path %[1]s --web.listen-address %s", name, address))
	return hostSender{s, name, address}
}

// awaitDelivered waits until the cluster has every sample that the sender has scraped up to now.
func (p hostSender) awaitDelivered() {
	p.t.Helper()
	query := fmt.Sprintf(`sum(count_over_time(up{job=%q}[1h]))`, p.name)
	var at string
	var want int64
	testkit.Eventually(p.t, p.name+" has scraped", func() error {
		at = strconv.FormatInt(time.Now().Unix()-2, 10)
		response, err := fleet.Ask(p.t.Context(), http.DefaultClient, http.MethodGet, "http://"+p.address+"/api/v1/query?time="+at+"&query="+url.QueryEscape(query), nil, nil)
		if err == nil {
			want, err = fleet.SumOf(response.Body)
		}
		if err == nil && want < 3 {
			err = fmt.Errorf("%d scrapes", want)
		}
		return err
	})
	testkit.Eventually(p.t, p.name+" has delivered", func() error {
		if out, _ := p.run("n2", fmt.Sprintf("muster query -t team-a --time %s '%s'", at, query)); strings.TrimSpace(out) != fmt.Sprint("{}  ", want) {
			time.Sleep(time.Second)
			return fmt.Errorf("got %q, want %d", out, want)
		}
		return nil
	})
	metrics, err := fleet.Ask(p.t.Context(), http.DefaultClient, http.MethodGet, "http://"+p.address+"/metrics", nil, nil)
	require.NoError(p.t, err)
	require.NotRegexp(p.t, `prometheus_remote_storage_samples_(failed|dropped)_total\{\S* [1-9]`, string(metrics.Body))
}

func (s *site) awaitStatus(text string) {
	s.t.Helper()
	testkit.Within(s.t, 3*time.Minute, "the status has "+text, func() bool {
		time.Sleep(time.Second)
		out, _ := s.run("n1", "muster cluster status")
		return strings.Contains(out, text)
	})
}

func (s *site) startBalancer(program, example string) *exec.Cmd {
	s.save("balancer", "conf", strings.Replace(balancerConfigs[program], "EXAMPLE", example, 1))
	return s.start("balancer", program+" "+strings.Join(balancerArgs[program], " "))
}

func stopProgram(t *testing.T, cmd *exec.Cmd, signal syscall.Signal) {
	require.NoError(t, cmd.Process.Signal(signal))
	_, err := cmd.Process.Wait()
	require.NoError(t, err)
}

func TestAPrometheusOnAnotherHostWritesToTheREADMEsCluster(t *testing.T) {
	testkit.Slowest(t)
	onHosts(t, func(s *site) {
		printed := matchIn(t, s.followREADME("nothing"), `(?s)(remote_write:.*)`)
		direct := s.startSender("prometheus", "direct", printed)
		tcp := s.startSender("prometheus", "tcp", strings.Replace(printed, "10.0.0.1", "10.0.0.9", 1))
		haproxy := balancerExamples(t, "haproxy")[0]
		balancer := s.startBalancer("haproxy", strings.Replace(haproxy, "mode http", "mode tcp", 1))
		direct.awaitDelivered()
		tcp.awaitDelivered()
		stopProgram(t, balancer, syscall.SIGKILL)

		section := sectionOf(t, "docs/load-balancers.md", "Point the senders at it")
		entry := strings.Replace(matchIn(t, section, "(?s)```yaml\n(.*?)```"), "default-tenant.token", "team-a.token", 1)
		balanced := s.startSender("prometheus", "balanced", entry)
		balancer = s.startBalancer("haproxy", haproxy)
		trust := "muster " + docStep.FindStringSubmatch(section)[2]
		s.awaitStatus("writes from 10.0.0.9 are refused, because it is not in trusted_networks: give the client TLS and a token, or run `" + trust + "`")
		s.run("n1", trust)
		balanced.awaitDelivered()
		stopProgram(t, balancer, syscall.SIGKILL)
		s.startBalancer("nginx", balancerExamples(t, "nginx")[0])
		time.Sleep(3 * time.Second) // scrapes that only nginx can deliver
		balanced.awaitDelivered()
	})
}

func TestTheUpgradeOnHostsStopsNoSenderThatUsesPlainHTTP(t *testing.T) {
	testkit.Slowest(t)
	if !hosts.IsPrivate() {
		release, err := rollout.LastRelease(t.Context(), "../../..", t.TempDir())
		require.NoError(t, err)
		t.Setenv("MUSTER_RELEASED", release.Binary)
	}
	onHosts(t, func(s *site) {
		old, current := testOptions["MUSTER_RELEASED"], testOptions["MUSTER_BINARY"]
		nodes := []string{"n1", "n2", "n3"}
		for _, node := range nodes {
			s.install(node, old)
		}
		s.followREADME("cert ca")
		const entry = "remote_write: [{url: 'http://%s:19291/api/v1/receive', authorization: {credentials_file: team-a.token}}]"
		senders := []hostSender{s.startSender("prometheus", "private", fmt.Sprintf(entry, "10.0.0.3")), s.startSender("public", "public", fmt.Sprintf(entry, "10.0.0.1"))}
		replace := func(node, binary string, signal syscall.Signal) {
			stopProgram(t, s.nodes[node], signal)
			s.install(node, binary)
			s.nodes[node] = s.start(node, fmt.Sprintf("muster server --node-name %s --zone %c --advertise-address %s", node, 'a'+slices.Index(nodes, node), hostAddresses[node]))
			s.run(node, "muster health --ready")
			s.awaitStatus("failure tolerance 1")
			for _, p := range senders {
				p.awaitDelivered()
			}
		}
		replace("n1", current, syscall.SIGTERM)
		replace("n1", old, syscall.SIGKILL)
		for _, node := range nodes {
			replace(node, current, syscall.SIGTERM)
		}
		s.awaitStatus("cluster version 11")
		settings, _ := s.run("n1", "muster settings show")
		require.Contains(t, settings, hostAddresses["public"]+"/32")
		time.Sleep(10 * time.Second) // writes at the new version
		for _, node := range nodes {
			metrics, _ := s.run(node, "curl -fsS http://localhost:10902/metrics")
			require.NotRegexp(t, `muster_tenancy_refused_total\{\S* [1-9]`, metrics)
		}
		for _, node := range nodes {
			replace(node, current, syscall.SIGKILL)
		}
	})
}
