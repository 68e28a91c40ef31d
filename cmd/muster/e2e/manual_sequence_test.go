//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	securePage         = "docs/secure.md"
	ownCertificatePage = "docs/own-certificate.md"
	teamsPage          = "docs/teams.md"
)

var teams = []string{"team-a", "team-b", "team-c"}

// journey follows the manual on one cluster while a real Prometheus writes. All files are in Prometheus' directory.
type journey struct {
	*machines
	prom          *oldPrometheus
	plain, secure string // the addresses of HAProxy
	entry         string // the current remote_write entry
	routes        *teamRoutes
}

func newJourney(t *testing.T) *journey {
	needBalancers(t)
	for _, program := range []string{"prometheus", "prometheus-alertmanager", "curl", "openssl"} {
		testkit.Program(t, program)
	}
	b := emptyBed(t, 3, func(c *server.Config) { c.Purge.CountInterval = 3 * time.Second })
	j := &journey{machines: &machines{bed: b}, plain: freeAddress(t, b.net+".9")}
	j.routes = startTeamRoutes(t, freeAddress(t, b.net+".11"))
	m := &move{bed: b}
	m.shop = testkit.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.orders.Add(1) // no two scrapes have the same value
		m.serveShop(w, r)
	})).Listener.Addr().String()
	targets := fmt.Sprintf("{targets: [%q], labels: {job: default-tenant}}", m.shop)
	for _, team := range teams {
		targets += fmt.Sprintf(", {targets: [%q], labels: {job: %s, team: %[2]s}}", m.shop, team)
	}
	j.prom = m.startScraping(targets, "", "")
	self := `{job_name: self, scrape_interval: 1s, static_configs: [{targets: [%q]}],
  metric_relabel_configs: [{source_labels: [__name__], regex: "prometheus_(remote_storage_(queue_highest|samples_failed)|config).*", action: keep}]}, `
	j.prom.config = strings.Replace(j.prom.config, "scrape_configs: [", "scrape_configs: ["+fmt.Sprintf(self, j.prom.address), 1)
	return j
}

// local replaces the manual's addresses and paths.
func (j *journey) local(text string) string {
	return strings.NewReplacer(
		"localhost:19291", j.nodes[0].cfg.Write, "10.0.0.1:19291", j.nodes[0].cfg.Write, "10.0.0.9:19291", j.plain, "10.0.0.9:19443", j.secure, "IP:10.0.0", "IP:"+j.net,
		"localhost:9090", j.prom.address, "/etc/muster", j.prom.home, "old/", j.file("old"), "targets.yml", j.file("targets.yml"),
		"chown prometheus", "chown "+strconv.Itoa(os.Geteuid()),
	).Replace(text)
}

func (j *journey) file(name string) string { return filepath.Join(j.prom.home, name) }

// example returns the YAML example of a section.
func (j *journey) example(page, heading string) string {
	return j.local(matchIn(j.t, sectionOf(j.t, page, heading), "(?s)```yaml\n(.*?)```"))
}

// run runs the commands of a text, and returns muster's messages.
func (j *journey) run(text string) (messages string) {
	require.NotEmpty(j.t, commandsIn(text))
	for _, line := range commandsIn(text) {
		_, line, _ = strings.Cut(j.local(line), "$ ")
		command, isMuster := strings.CutPrefix(line, "muster ")
		if !isMuster {
			j.prom.follow([]string{line})
			continue
		}
		command, file, _ := strings.Cut(command, " > ")
		out, msg, code := j.try(0, shellWords(command)...)
		require.Zero(j.t, code, "%s: %s%s", line, msg, out)
		if file != "" {
			require.NoError(j.t, os.WriteFile(j.file(file), []byte(out), 0o600))
			out = ""
		}
		j.t.Logf("%s\n%s%s", line, msg, out)
		messages += msg
	}
	return messages
}

// awaitSent waits until n queues have sent the samples up to now. No queue may have dropped a sample.
func (j *journey) awaitSent(n int) {
	now := float64(time.Now().Unix() + 1)
	require.Eventually(j.t, func() bool {
		queues := regexp.MustCompile(`(?m)^prometheus_remote_storage_queue_highest_sent_timestamp_seconds\S* (\S+)`).FindAllStringSubmatch(j.senderMetrics(), -1)
		return len(queues) == n && !slices.ContainsFunc(queues, func(queue []string) bool {
			sent, _ := strconv.ParseFloat(queue[1], 64)
			return sent <= now
		})
	}, 2*testkit.Patience, 500*time.Millisecond)
	require.NotRegexp(j.t, `prometheus_remote_storage_samples_(failed|dropped)_total\{\S* [1-9]`, j.senderMetrics())
}

func (j *journey) senderMetrics() string {
	_, text := j.get(j.t, "http://"+j.prom.address+"/metrics")
	return text
}

// switchTo replaces the remote_write entry as "Change a sender without a gap" describes.
func (j *journey) switchTo(config string) {
	if j.entry != "" {
		j.prom.reload(config + j.entry)
		query := matchIn(j.t, sectionOf(j.t, securePage, "Change a sender without a gap"), "(?s)```promql\n(.*?)```")
		query = strings.Replace(query, "+ 10", "+ 2", 1) // the scrape timeout is 1s, and the time of the reload is rounded down
		require.Eventually(j.t, func() bool {
			safe, _ := j.prom.number(j.prom.address, query, time.Now())
			return safe == 1
		}, 2*testkit.Patience, 500*time.Millisecond)
		j.awaitSent(2)
	}
	j.prom.reload(config)
	j.awaitSent(1)
	j.entry = strings.TrimPrefix(config, "remote_write:\n")
}

// startWithTLS starts a balancer with the manual's lines for TLS.
func (j *journey) startWithTLS(program, plain, secure string) {
	examples := balancerExamples(j.t, program)
	lines := strings.NewReplacer(":19443", secure, "19443", secure).Replace(j.local(examples[1]))
	conf := strings.NewReplacer("server {\n", "server {\n"+lines, "http://muster", "https://muster").Replace(examples[0])
	if defaults, _, found := strings.Cut(examples[0], "frontend"); found {
		conf = defaults + lines
	}
	j.startBalancer(program, conf, plain)
}

func (j *journey) turnOnTLS(haproxy *balancer) {
	j.run(sectionOf(j.t, ownCertificatePage, "Get a certificate"))
	require.NoError(j.t, os.WriteFile(j.file("web.yml"), []byte(j.example(ownCertificatePage, "Get a certificate")), 0o600))
	section := sectionOf(j.t, ownCertificatePage, "Switch to it")
	flags, err := configFromFlags(j.t, strings.Fields(j.local(matchIn(j.t, section, "`(--web.config.file .*?)`")))...)
	require.NoError(j.t, err)
	for i, n := range j.nodes {
		j.stop(i)
		n.cfg.WebConfig = flags.WebConfig
		j.routes.configure(j.t, &n.cfg)
		j.start(i)
		j.settle()
	}
	j.awaitStatus(matchIn(j.t, section, `refused \d+ (connections .*)`))
	j.secure = freeAddress(j.t, j.net+".9")
	haproxy.kill()
	j.startWithTLS("haproxy", j.plain, j.secure)
	j.switchTo(j.example(ownCertificatePage, "Switch to it"))
	j.settle()
	j.run(section)
}

// matrixIn parses the response to a query of a range.
func matrixIn(t *testing.T, response string) model.Matrix {
	var parsed struct{ Data struct{ Result model.Matrix } }
	require.NoError(t, json.Unmarshal([]byte(response[strings.Index(response, "{"):]), &parsed), response)
	require.NotEmpty(t, parsed.Data.Result, response)
	return parsed.Data.Result
}

// samplesByJob returns the values of the samples that are later than a time.
func samplesByJob(m model.Matrix, after time.Time) map[string]model.SampleValue {
	all := map[string]model.SampleValue{}
	for _, series := range m {
		for _, s := range series.Values {
			if s.Timestamp.Time().After(after) {
				all[fmt.Sprint(series.Metric["job"], "@", s.Timestamp)] = s.Value
			}
		}
	}
	return all
}

func TestTheManualInSequenceLosesNoSample(t *testing.T) {
	t.Parallel()
	j := newJourney(t)
	prometheus := j.callerOf("http://"+j.prom.address, "")
	began := j.prom.awaitScrapes(j.prom.address)

	j.section("docs/one-machine.md", "Start a node")
	j.switchTo(j.example("docs/one-machine.md", "Start a node"))
	writing := time.Now()
	j.section("docs/one-machine.md", "A directory as the bucket")
	j.section(threeMachinesPage, "Grow to three nodes")
	j.awaitStatus("failure tolerance 1")

	j.run(sectionOf(t, securePage, "Give the senders tokens"))
	j.switchTo(j.example(securePage, "Give the senders tokens"))
	section := sectionOf(t, securePage, "Require tokens")
	require.Contains(t, j.run(section), matchIn(t, section, `(warning: .* last such write was)`))

	haproxy := j.startBalancer("haproxy", balancerExamples(t, "haproxy")[0], j.plain)
	j.run(sectionOf(t, "docs/load-balancers.md", "Point the senders at it"))
	j.switchTo(j.example("docs/load-balancers.md", "Point the senders at it"))
	j.turnOnTLS(haproxy)

	require.Contains(t, j.run(sectionOf(t, teamsPage, "Create the tenants and a token")), "url: https://")
	j.awaitSent(1)
	j.run(sectionOf(t, teamsPage, "Split the series"))
	j.awaitSent(1)

	// The import would fill any gap, so the written samples are compared first.
	at := strconv.FormatInt(time.Now().Unix(), 10)
	j.awaitSent(1)
	scraped := matrixIn(t, prometheus.gets("/api/v1/query?query=orders_total[1h]&time="+at, 200, ""))
	written := matrixIn(t, j.cli(1, "query", "--all-tenants", "--time", at, "-o", "json", "orders_total[1h]"))
	require.Equal(t, samplesByJob(scraped, writing), samplesByJob(written, writing))
	j.run(sectionOf(t, teamsPage, "Import the history"))

	nginx := freeAddress(t, j.net+".10")
	j.startWithTLS("nginx", freeAddress(t, j.net+".100"), nginx)
	j.callerOf("http://"+nginx, "").gets("/api/v1/receive", http.StatusServiceUnavailable, "use https://")
	rules := strings.Replace(j.example(rulesPage, "Apply rules"), "    rules:", "    interval: 5s\n    rules:", 1)
	for _, team := range teams {
		require.NoError(t, os.WriteFile(j.file("targets.yml"), []byte(rules+strings.ReplaceAll(teamRules, "team-a", team)), 0o600))
		require.NotContains(t, j.run(strings.ReplaceAll(sectionOf(t, teamsPage, "Let a team read")+sectionOf(t, teamsPage, "Move a team's rules"), "team-a", team)), "warning")
	}
	j.routes.requireDelivered(t)
	j.rotateAndRestore()
	span := fmt.Sprintf("/api/v1/query_range?start=%d&end=%d&step=1&query=", began.Unix()-10, time.Now().Unix())
	j.awaitSent(1)
	for _, team := range teams {
		reader := j.callerOf("https://"+nginx, strings.TrimSpace(readText(t, j.file(team+".token"))))
		for _, expr := range []string{"sum(orders_total%s)", "sum(count_over_time(orders_total%s[1h]))", "count(last_over_time(stock%s[1h]))"} {
			want := matrixIn(t, prometheus.gets(span+url.QueryEscape(fmt.Sprintf(expr, `{team=~"|`+team+`"}`)), 200, ""))
			require.Equal(t, want, matrixIn(t, reader.gets(span+url.QueryEscape(fmt.Sprintf(expr, "")), 200, "")), "%s of %s", expr, team)
		}
		testkit.Until(t, "the rule of "+team+" has a result", func() bool { return len(j.query(2, "-t", team, "job:up:sum")) > 0 })
		require.Equal(t, map[string]float64{`job:up:sum{job="` + team + `"}`: 1}, j.query(2, "-t", team, "job:up:sum"))
	}
}
