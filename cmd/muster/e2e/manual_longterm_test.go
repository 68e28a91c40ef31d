//go:build integration

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const rulersPage = "cmd/muster/e2e/testdata/rulers.md"

// pageFollower follows the page on long-term storage. It places the page's files below the test's
// directory, replaces its addresses with loopback addresses, and takes the place of systemd.
type pageFollower struct {
	*bed
	replacer *strings.Replacer
	token    string            // has both rights
	stops    map[string]func() // stops a running service, by name
	ports    map[string]string // address of each of the page's ports
	alerts   atomic.Value      // last request that the Alertmanager received
}

func TestLongTermStorageAsTheManualSetsItUp(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	for _, program := range []string{"prometheus", "promtool", "jq"} {
		testkit.Program(t, program)
	}
	p, now := newPageFollower(t), time.Now().Truncate(time.Second)
	series := labels.FromStrings("__name__", "old", "job", "node", "path", `C:\a "b"`)
	both := sample{series, now.Add(-72 * time.Hour).UnixMilli(), 2}
	p.send(both)
	testkit.Eventually(t, "all replicas have the sample", func() error { return p.placed("team-a", 1) })
	p.cutAndShip("team-a")

	p.follow("docs/thanos.md", "Store Gateway and Compactor")
	p.follow("docs/thanos.md", "Connect the nodes")
	p.follow("docs/long-term-storage.md", "Limit the history")
	p.follow("docs/grafana.md", "Add a data source")
	p.follow("docs/thanos-query.md", "Thanos Ruler")
	p.follow(rulersPage, "Thanos Ruler")
	p.evaluatesRules("ruler", "thanos-rule-team-a")
	p.follow(rulersPage, "Prometheus")
	p.evaluatesRules("prometheus", "prometheus")

	// The imported block is compacted, and overlaps the cluster's block.
	block := uploadBlock(t, objstore.NewInMemBucket(), nil, []sample{{series, now.Add(-20 * 24 * time.Hour).UnixMilli(), 1}, both})
	p.shell(fmt.Sprintf(`mkdir old; cp -r %s old/; jq 'del(.thanos) | .compaction.level = 3' %[1]s/meta.json > old/%s/meta.json`, block, filepath.Base(block)))
	_, msg, _ := p.try(0, "bucket", "import", "-t", "team-a", "--timeout=2s", p.dir+"/old")
	require.Contains(t, msg, "cannot be queried yet")
	p.startService("thanos-store", "--sync-block-duration=2s")
	p.cli(0, "tenant", "create", "team-b", "--if-not-exists")
	p.follow(movePage, "From Mimir or Cortex")
	require.Contains(t, p.cli(2, "query", "-t", "team-a", "-o", "json", "sum_over_time(old[30d])"), `"3"`)
	p.cli(1, "bucket", "import", "-t", "team-a", "--label", "site=ams", uploadBlock(t, objstore.NewInMemBucket(), nil, batch("recent", 1, now.UnixMilli())))
	require.Contains(t, p.cli(2, "query", "-t", "team-a", "last_over_time(recent[1h])"), "ams")

	// Earlier releases documented an upload with Thanos' tool.
	block = uploadBlock(t, objstore.NewInMemBucket(), nil, batch("labeled", 1, now.Add(-16*24*time.Hour).UnixMilli()))
	p.shell(fmt.Sprintf(`mkdir other; cp -r %s other/; set -a; . etc/thanos/thanos.env
		thanos tools bucket upload-blocks --path=other --objstore.config-file=objstore.yml --label='tenant_id="team-a"' --label='receive_replica="%s"' --label='site="fra"'`,
		block, p.nodes[0].node.Cluster.State().Cluster().GetId()))
	p.startService("thanos-compact", "--consistency-delay=0s", "--delete-delay=0s") // the blocks are younger than the default delay of 30 minutes
	testkit.Eventually(t, "the Compactor has merged the overlapping blocks", func() error {
		return p.responds("", "http://"+p.ports["10907"]+"/metrics", nil, `(?ms)^thanos_compact_group_vertical_compactions_total\S* [1-9].*^thanos_compact_halted 0.*^thanos_compact_iterations_total [1-9]`)
	})
	p.startService("thanos-store")
	require.Contains(t, p.cli(2, "bucket", "import", "-t", "team-a", p.dir+"/old"), "0 new, 1 already imported")
	p.sees(`sum_over_time(old[30d])`, `"3"`)
	p.sees(`last_over_time(labeled{site="fra"}[30d])`, `"site":"fra"`)
	p.answersGrafana(now)

	p.startService("prometheus")
	testkit.Eventually(t, "Prometheus reads the bucket", func() error {
		return p.responds("", "http://"+p.ports["9090"]+"/api/v1/query", url.Values{"query": {"sum_over_time(old[30d])"}}, `"3"\]`)
	})
	p.send(sample{series, now.UnixMilli(), 7})
	p.cli(0, "tenant", "export", "team-a", p.dir+"/export")
	require.Contains(t, p.shell("promtool tsdb dump export"), fmt.Sprintf("%s 7 %d\n", series, now.UnixMilli()))
}

func newPageFollower(t *testing.T) *pageFollower {
	conf := newS3Bucket(t)
	p := &pageFollower{stops: map[string]func(){}, ports: map[string]string{}}
	p.bed = slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.Bucket = []byte(conf) })
	p.save("objstore.yml", strings.NewReplacer("key: test-secret", "key: $(S3_SECRET_KEY)", "key: test", "key: $(S3_ACCESS_KEY)").Replace(conf))
	p.cli(0, "settings", "set", "tenant_auth=token")
	p.cli(0, "tenant", "create", "team-a", "--out-of-order-window", "4d")
	p.token = strings.TrimSpace(p.cli(0, "tenant", "token", "create", "team-a"))
	p.alerts.Store("")
	alertmanager := testkit.NewServer(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		p.alerts.Store(string(text))
	}))
	thanos, _ := exec.LookPath("thanos")
	pairs := []string{
		"/usr/local/bin/thanos", thanos, " old/", " " + p.dir + "/old/", "/etc/", p.dir + "/etc/", "/var/lib/", p.dir + "/var/lib/", " -g thanos", "", " -g prometheus", "",
		"S3_ACCESS_KEY=…", "S3_ACCESS_KEY=test", "S3_SECRET_KEY=…", "S3_SECRET_KEY=test-secret", "10.0.0.5:9093", alertmanager.Listener.Addr().String(),
		"interval: 1m", "interval: 1s", "for: 5m", "for: 1s", "offset=30s", "offset=1s",
	}
	for i, port := range []string{"10905", "10906", "10907", "10908", "10909", "10910", "9090"} {
		p.ports[port] = freeAddress(t, fmt.Sprintf("%s.%d", p.net, 10+i))
		pairs = append(pairs, "10.0.0.4:"+port, p.ports[port], "127.0.0.1:"+port, p.ports[port])
	}
	for i, n := range p.nodes {
		pairs = append(pairs, fmt.Sprintf("10.0.0.%d:19291", i+1), n.cfg.Write)
	}
	p.replacer = strings.NewReplacer(pairs...)
	return p
}

// pageStep matches a fenced file whose first line is its path, or an indented block of commands.
var pageStep = regexp.MustCompile("(?m)^```[a-z]+\n# (/\\S+)\n((?s:.*?))^```|((?:^    .*\n)+)")

// follow writes the files and runs the commands in one section of a page, in order.
func (p *pageFollower) follow(page, heading string) {
	t := p.t
	for _, step := range pageStep.FindAllStringSubmatch(sectionOf(t, page, heading)+"\n", -1) {
		path, text, script := p.replacer.Replace(step[1]), p.replacer.Replace(step[2]), ""
		commands := p.replacer.Replace(step[3])
		require.NotContains(t, text+commands, "10.0.0.", "the test does not replace this address")
		if path != "" {
			require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
		if filepath.Base(path) == "muster.env" {
			p.restartNodes(matchIn(t, text, `MUSTER_STORE_GATEWAY_ADDRESS=(\S+)`))
		}
		for line := range strings.Lines(commands) {
			switch words := strings.Fields(line); words[0] {
			case "useradd":
			case "muster":
				command := matchIn(t, line, `muster ([^|>\n]*)`)
				if command == "cluster status" { // the page has just started or restarted services
					p.awaitHealthy(0)
				}
				p.shell("cat " + p.save("stdout", p.cli(0, strings.Fields(command)...)) + " " + strings.SplitN(line, command, 2)[1])
			case "systemctl":
				p.shell(script)
				script = ""
				for _, name := range words[2:] {
					if name != "--now" {
						p.startService(name)
					}
				}
			default:
				script += line
			}
		}
		p.shell(script)
	}
}

func (p *pageFollower) shell(script string) string {
	cmd := exec.CommandContext(p.t.Context(), "bash", "-ec", script)
	cmd.Dir = p.dir
	out, err := cmd.CombinedOutput()
	require.NoError(p.t, err, "%s\n%s", script, out)
	return string(out)
}

func (p *pageFollower) restartNodes(gateway string) {
	flags, err := configFromFlags(p.t, "--store-gateway.address", gateway)
	require.NoError(p.t, err)
	testkit.Eventually(p.t, "the Store Gateway is ready", func() error { return p.responds("", "http://"+p.ports["10906"]+"/-/ready", nil, "OK") })
	for i, n := range p.nodes {
		p.stop(i)
		n.cfg.StoreGateway = flags.StoreGateway
		p.start(i)
		p.settle()
	}
}

// startService starts or restarts a service. It verifies the unit file, and runs its ExecStart line
// with its environment.
func (p *pageFollower) startService(name string, flags ...string) {
	t := p.t
	if stop := p.stops[name]; stop != nil {
		stop()
	}
	script := "exec prometheus --config.file=etc/prometheus/prometheus.yml --web.listen-address=" + p.ports["9090"]
	if name != "prometheus" {
		path := filepath.Join(p.dir, "etc/systemd/system", name+".service")
		if _, err := exec.LookPath("systemd-analyze"); err == nil {
			require.NotContains(t, p.shell("chmod 644 "+path+"; systemd-analyze verify "+path), name)
		}
		unit := strings.ReplaceAll(readText(t, path), "\\\n", " ")
		if strings.Contains(unit, "/var/lib/") || strings.Contains(unit, "StateDirectory=") {
			require.Contains(t, unit, "/var/lib/"+matchIn(t, unit, `StateDirectory=(.*)`)+" ")
		}
		script = "exec " + matchIn(t, unit, `ExecStart=(.*)`) + " " + strings.Join(flags, " ")
		if strings.Contains(unit, "EnvironmentFile=") {
			script = "set -a; . " + matchIn(t, unit, `EnvironmentFile=(.*)`) + "; " + script
		}
	}
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
	cmd.Dir, cmd.Stderr = p.dir, &log
	require.NoError(t, cmd.Start())
	p.stops[name] = func() { _, _ = cmd.Process.Kill(), cmd.Wait() } // ignore the errors: the service may have been stopped before
	t.Cleanup(func() {
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", name, log.String())
		}
	})
}

func (p *pageFollower) send(samples ...sample) {
	status, text := p.verdict(0, "", snappy.Encode(nil, body(samples...)), "Authorization", "Bearer "+p.token)
	require.Equal(p.t, 2, status/100, text)
}

// responds returns an error unless a request gets a 200 response whose body matches a pattern. The
// request is a POST if it has a form.
func (p *pageFollower) responds(authorization, address string, form url.Values, pattern string) error {
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(p.t.Context(), method, address, strings.NewReader(form.Encode()))
	require.NoError(p.t, err)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Authorization", authorization)
	resp, err := p.client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK || !regexp.MustCompile(pattern).Match(text) {
		return fmt.Errorf("%s: %s: %.500s", address, resp.Status, text)
	}
	return nil
}

// sees waits until the result of the tenant's query contains a text.
func (p *pageFollower) sees(expr, text string) {
	testkit.Eventually(p.t, expr, func() error {
		return p.responds("Bearer "+p.token, "http://"+p.nodes[1].cfg.Write+"/api/v1/query", url.Values{"query": {expr}}, regexp.QuoteMeta(text))
	})
}

// evaluatesRules checks that a service records and alerts on the samples of a new job, and then stops
// the service.
func (p *pageFollower) evaluatesRules(job, service string) {
	for v := range 3 {
		p.send(sample{labels.FromStrings("__name__", "up", "job", job, "instance", fmt.Sprint(v)), time.Now().UnixMilli(), float64(min(v, 1))})
	}
	p.sees(`job:up:sum{job="`+job+`"}`, `"2"]`)
	p.sees(`ALERTS{alertstate="firing",job="`+job+`"}`, "TargetDown")
	testkit.Until(p.t, "the Alertmanager has the alert", func() bool { return strings.Contains(p.alerts.Load().(string), `"job":"`+job+`"`) })
	p.stops[service]()
}

// answersGrafana sends the requests of Grafana's Prometheus data source, as the example provisions it.
func (p *pageFollower) answersGrafana(now time.Time) {
	t, token := p.t, strings.TrimSpace(readText(p.t, filepath.Join(p.dir, "grafana.token")))
	file := strings.ReplaceAll(p.replacer.Replace(readDoc(t, "docs/examples/grafana.yml")), "${MUSTER_TOKEN}", token)
	require.Equal(t, "Authorization", valueAt(t, file, "datasources", "jsonData", "httpHeaderName1"))
	api, header := valueAt(t, file, "datasources", "url")+"/api/v1/", valueAt(t, file, "datasources", "secureJsonData", "httpHeaderValue1")
	require.Equal(t, "https://"+p.nodes[0].cfg.Write+"/api/v1/", api)
	verified := p.senderTLS()
	verified.ServerName = valueAt(t, file, "datasources", "jsonData", "serverName")
	p.client = &http.Client{Transport: &http.Transport{TLSClientConfig: verified, DisableKeepAlives: true}}
	month := fmt.Sprintf("start=%d&end=%d&", now.Add(-30*24*time.Hour).Unix(), now.Add(-19*24*time.Hour).Unix())
	for request, want := range map[string]string{
		"POST query?query=1%2B1&time=4": `"2"`, "GET status/buildinfo": "version", "GET rules": "groups", "GET metadata": "success",
		"POST query_range?" + month + "step=86400&query=last_over_time(old[1d])": `"1"\]`,
		"POST query_exemplars?" + month + "query=old":                            "success",
		"POST series?" + month + "match[]=old":                                   `"node"`,
		"POST labels?" + month + "limit=40000":                                   `"path"`,
		"GET label/__name__/values?" + month + "limit=40000":                     `\["old"\]`,
		"GET label/job/values?" + month + "match[]=old":                          `\["node"\]`,
	} {
		method, path, _ := strings.Cut(request, " ")
		var form url.Values
		before, params, _ := strings.Cut(path, "?")
		if method == http.MethodPost {
			path = before
			form, _ = url.ParseQuery(params)
		}
		testkit.Eventually(t, request, func() error { return p.responds(header, api+path, form, want) })
	}
	status, _ := p.post(0, "", snappy.Encode(nil, body(batch("m", 1, now.UnixMilli())...)), "Authorization", header)
	require.Equal(t, http.StatusForbidden, status)
}
