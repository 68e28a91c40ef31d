package e2e

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	commonconfig "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
	urfave "github.com/urfave/cli/v2"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	sdk "go.opentelemetry.io/otel/sdk/metric"
	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"go.yaml.in/yaml/v3"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// configFromFlags returns the configuration that `muster server` derives from its flags and
// environment.
func configFromFlags(t *testing.T, flags ...string) (cfg server.Config, err error) {
	t.Helper()
	app := &urfave.App{Flags: cli.Commands().Flags, Commands: []*urfave.Command{{
		Name: "server", Flags: cli.Commands().Command("server").Flags,
		Action: func(c *urfave.Context) (err error) {
			cfg, err = cli.ServerConfig(c, slog.New(slog.DiscardHandler))
			return err
		},
	}}}
	err = app.Run(append([]string{"muster", "--data-dir", t.TempDir(), "server", "--advertise-address", "127.0.0.1"}, flags...))
	return cfg, err
}

// The node is created but not started, so that no request is sent to the example's endpoint.
func TestTheExampleBucketConfiguresANode(t *testing.T) {
	_, section, _ := strings.Cut(readDoc(t, "docs/long-term-storage.md"), "[objstore.yml]")
	variables := regexp.MustCompile("(?s)```sh\n(.*?)```").FindStringSubmatch(section)[1]
	for line := range strings.Lines(strings.ReplaceAll(variables, "/etc/muster/", "../../../docs/examples/")) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		t.Setenv(name, strings.ReplaceAll(value, "…", "value-of-"+name))
	}
	cfg, err := configFromFlags(t)
	require.NoError(t, err)
	require.Contains(t, string(cfg.Bucket), "secret_key: value-of-S3_SECRET_KEY")
	n, err := server.New(cfg)
	require.NoError(t, err)
	require.NotNil(t, n.Bucket.Shipper)
	require.NoError(t, n.Close())
}

func TestOnlyVariablesInValuesMustBeSet(t *testing.T) {
	for text, wanted := range map[string]bool{
		"# key: $(NOT_SET)\ntype: S3": false, "type: S3 # or $(NOT_SET)": false,
		"type: $(NOT_SET)": true, "a: {b: ['x # $(NOT_SET)']}": true, "a: |\n  # $(NOT_SET)": true, "a: [$(NOT_SET)": true,
	} {
		_, err := configFromFlags(t, "--objstore.config", text)
		if wanted {
			require.ErrorContains(t, err, "NOT_SET is not set", text)
		} else {
			require.NoError(t, err, text)
		}
	}
}

// manual is a fixture for the documentation's examples: a node with the tenant that they use, and a
// directory with that tenant's token.
type manual struct {
	*bed
	token string
}

func newManual(t *testing.T) manual {
	t.Helper()
	m := manual{bed: slottedBed(t, 1, 1, fewSlots)}
	m.cli(0, "settings", "set", "tenant_auth=token")
	m.cli(0, "tenant", "create", "team-a")
	m.token = strings.TrimSpace(m.cli(0, "tenant", "token", "create", "team-a"))
	m.save("team-a.token", m.token)
	m.save("muster.token", m.token)
	m.save("viewer.token", m.cli(0, "token", "create", "--role", "viewer"))
	m.save("muster-ca.pem", m.cli(0, "cert", "ca"))
	return m
}

func (b *bed) save(name, text string) (path string) {
	b.t.Helper()
	path = filepath.Join(b.dir, name)
	require.NoError(b.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// fill substitutes this test's addresses and token for the placeholders in an example.
func (m manual) fill(text string) string {
	write := m.nodes[0].cfg.Write
	host, port, _ := net.SplitHostPort(write)
	return strings.NewReplacer(
		"n1:19291", write, "localhost:19291", write, "10.0.0.1:19291", write, "thanos-receive:19291", write, "host: n1", "host: "+host, "port: 19291", "port: "+port,
		"10.0.0.1:10902", m.nodes[0].cfg.HTTP, "${env:MUSTER_TOKEN}", m.token, "${MUSTER_TOKEN}", m.token,
		`" + sys.env("MUSTER_TOKEN")`, m.token+`"`, `sys.env("MUSTER_TOKEN")`, `"`+m.token+`"`, "Bearer T\n", "Bearer "+m.token+"\n", "Bearer%20T", "Bearer%20"+m.token,
	).Replace(text)
}

// stores sends a sample to the given URL with the given Authorization header, and checks
// that it is stored for the tenant.
func (m manual) stores(client *http.Client, otlp bool, url, authorization string) {
	m.t.Helper()
	require.Contains(m.t, url, m.nodes[0].cfg.Write)
	name, now := fmt.Sprintf("m%d", time.Now().UnixNano()), time.Now()
	kind, text := "application/x-protobuf", string(snappy.Encode(nil, body(batch(name, 1, now.UnixMilli())...)))
	if otlp {
		kind, text = "application/json", fmt.Sprintf(`{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":%q,"gauge":{"dataPoints":[{"timeUnixNano":"%d","asDouble":1}]}}]}]}]}`, name, now.UnixNano())
	}
	testkit.Eventually(m.t, "the sample is acknowledged", func() error {
		r, err := http.NewRequest(http.MethodPost, url, strings.NewReader(text))
		require.NoError(m.t, err)
		r.Header.Set("Content-Type", kind)
		if authorization != "" {
			r.Header.Set("Authorization", authorization)
		}
		return succeeds(client.Do(r))
	})
	client.CloseIdleConnections()
	require.Len(m.t, m.query(0, "-t", "team-a", name), 1)
}

// valueAt returns the string at a path in a YAML document. In a list it follows the first item.
func valueAt(t *testing.T, text string, path ...string) string {
	t.Helper()
	var at any
	require.NoError(t, yaml.Unmarshal([]byte(text), &at))
	for _, key := range path {
		if list, ok := at.([]any); ok {
			at = list[0]
		}
		require.Contains(t, at, key, text)
		at = at.(map[string]any)[key]
	}
	return fmt.Sprint(at)
}

func matchIn(t *testing.T, text, pattern string) string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(text)
	require.NotNil(t, found, "no %s in %s", pattern, text)
	return found[1]
}

var fencedBlock = regexp.MustCompile("(?ms)^```([a-z]*)\n(.*?)^```")

// TestEveryConfigurationInTheManualWorks tests every configuration example in the manual, and fails
// for an example that no test covers. The OpenTelemetry Collector, Alloy, vmagent, Vector and
// Fluent Bit are not run: the test sends the requests that their settings would produce.
func TestEveryConfigurationInTheManualWorks(t *testing.T) {
	t.Parallel()
	m, pages := newManual(t), []string{"README.md"}
	require.NoError(t, fs.WalkDir(os.DirFS("../../.."), "docs", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") && path != "docs/reference.md" {
			pages = append(pages, path)
		}
		return err
	}))
	for _, page := range pages {
		for _, block := range fencedBlock.FindAllStringSubmatch(readDoc(t, page), -1) {
			t.Logf("%s:\n%s", page, block[2])
			m.use(page, block[1], m.fill(block[2]))
		}
	}
	send := m.fill(readDoc(t, "docs/send.md"))
	token := readText(t, filepath.Join(m.dir, matchIn(t, send, `-remoteWrite.bearerTokenFile=(\S+)`)))
	m.stores(&http.Client{}, false, matchIn(t, send, `-remoteWrite.url=(\S+)`), "Bearer "+token)

	_, rules, _ := strings.Cut(readDoc(t, "docs/tenants.md"), "$ cat rules.yaml\n")
	m.cli(0, "tenant", "set", "team-a", "--relabel", m.save("rules.yaml", matchIn(t, rules, `(?s)^(.*?)    \$ `)))
	require.Contains(t, m.cli(0, "tenant", "relabel", "team-a", "go_goroutines"), "dropped")
}

// use tests one fenced code block of the documentation.
func (m manual) use(page, language, text string) {
	t, client := m.t, &http.Client{}
	t.Helper()
	begins := func(prefix string) bool { return strings.HasPrefix(text, prefix) }
	switch {
	case language == "", language == "sh" && slices.Contains([]string{"docs/admin-api.md", "docs/automate.md", threeMachinesPage}, page):
		// Skip blocks with example output, and commands that are run by TestAPIDocumentRuns,
		// install_test.go or scripts/packages.
	case page == "docs/long-term-storage.md": // this page is tested by TestTheExampleBucketConfiguresANode
	case page == "docs/thanos.md", page == "docs/thanos-query.md": // these pages are tested by TestLongTermStorageAsTheManualSetsItUp
	case begins("# hello.yml"): // this example is tested by TestTheGuidesPrintWhatTheyShow
	case page == rulesPage: // this page is tested by TestRulesAsTheManualSetsThemUp
	case page == "docs/secure.md", page == "docs/own-certificate.md", page == "docs/load-balancers.md": // these pages are tested by TestTheManualInSequenceLosesNoSample
	case begins("- action: keep"): // this example is tested by TestThanosAsTheManualRunsIt
	case page == keepYearsPage: // this page is tested by TestKeepingWhatMattersAsTheManualSays
	case begins("# shop.yml"): // this example is tested by TestMovingRulesAsTheManualSays
	case begins("# rename.yml"): // this example is tested by TestRenamingAMetricAsTheManualSays
	case begins("curl "):
		if !testkit.Integration { // only integration tests may run external programs such as curl
			return
		}
		testkit.Program(t, "curl")
		cmd := exec.Command("bash", "-ec", text)
		cmd.Dir = m.dir
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Len(t, m.query(0, "-t", "team-a", "visitors"), 1, "%s", out)
	case begins("remote_write:"), begins("remote_read:"), begins("rule_files:"), begins("global:"):
		m.prometheusUses(page, text)
	case begins("scrape_configs:"):
		m.federates(text)
	case begins("exporters:\n  otlp_http:"):
		m.stores(client, true, valueAt(t, text, "exporters", "otlp_http", "metrics_endpoint"), valueAt(t, text, "exporters", "otlp_http", "headers", "Authorization"))
	case begins("exporters:\n  prometheus_remote_write:"):
		m.stores(client, false, valueAt(t, text, "exporters", "prometheus_remote_write", "http", "endpoint"),
			valueAt(t, text, "exporters", "prometheus_remote_write", "http", "headers", "Authorization"))
	case language == "alloy":
		m.stores(client, false, matchIn(t, text, `url += "(.*)"`), "Bearer "+matchIn(t, text, `bearer_token += "(.*)"`))
		m.stores(client, true, matchIn(t, text, `metrics_endpoint += "(.*)"`), matchIn(t, text, `"Authorization" = "(.*)"`))
	case begins("sinks:"):
		m.stores(client, false, valueAt(t, text, "sinks", "muster", "endpoint"), "Bearer "+valueAt(t, text, "sinks", "muster", "auth", "token"))
	case begins("pipeline:"):
		of := func(key string) string { return valueAt(t, text, "pipeline", "outputs", key) }
		m.stores(client, true, "http://"+net.JoinHostPort(of("host"), of("port"))+of("metrics_uri"), strings.TrimPrefix(of("header"), "Authorization "))
	case begins("- id:"):
		m.cli(0, "tenant", "apply", "-f", m.save("tenants.yaml", text))
		require.Equal(t, valueAt(t, text, "retention"), valueAt(t, m.cli(0, "tenant", "show", valueAt(t, text, "id")), "retention"))
	case begins("type: OTLP"):
		tracesArrive(t, text)
	default:
		t.Errorf("%s has a configuration that no test uses:\n%s", page, text)
	}
}

// federates scrapes the target of a configuration with Prometheus' HTTP client. It must get only the job "api".
func (m manual) federates(text string) {
	t := m.t
	t.Helper()
	conf, err := config.LoadFile(m.save("prometheus.yml", text), false, testLog(t, 0))
	require.NoError(t, err)
	require.Len(t, conf.ScrapeConfigs, 1)
	scrape := conf.ScrapeConfigs[0]
	client, err := commonconfig.NewClientFromConfig(scrape.HTTPClientConfig, "test")
	require.NoError(t, err)
	defer client.CloseIdleConnections()

	now := time.Now().UnixMilli()
	samples := append(batch("other", 1, now), sample{labels.FromStrings("__name__", "federated", "job", "api"), now, 7})
	m.post(0, "team-a", snappy.Encode(nil, body(samples...)), "Authorization", "Bearer "+m.token)
	address := scrape.Scheme + "://" + matchIn(t, text, `targets: \["(.*)"\]`) + scrape.MetricsPath + "?" + scrape.Params.Encode()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, http.NoBody)
	require.NoError(t, err)
	response, err := client.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("# TYPE federated untyped\nfederated{job=\"api\",instance=\"\"} 7 %d\n", now), string(page))
}

// prometheusUses parses a configuration with Prometheus' parser and sends a sample with Prometheus'
// HTTP client.
func (m manual) prometheusUses(page, text string) {
	t := m.t
	t.Helper()
	conf, err := config.LoadFile(m.save("prometheus.yml", text), false, testLog(t, 0))
	require.NoError(t, err)
	for _, write := range conf.RemoteWriteConfigs {
		client, err := commonconfig.NewClientFromConfig(write.HTTPClientConfig, "test")
		require.NoError(t, err)
		authorization := ""
		if page == "docs/move-from-thanos.md" || text == m.fill(fencedBlock.FindStringSubmatch(sectionOf(t, "README.md", "One machine"))[2]) {
			// These examples have no token, but this test's cluster requires one.
			authorization = "Bearer " + m.token
		}
		m.stores(client, false, write.URL.String(), authorization)
	}
	for _, read := range conf.RemoteReadConfigs {
		m.post(0, "team-a", snappy.Encode(nil, body(batch("remote", 1, time.Now().UnixMilli())...)), "Authorization", "Bearer "+m.token)
		client, err := remote.NewReadClient(page, &remote.ClientConfig{
			URL: read.URL, Timeout: read.RemoteTimeout, ChunkedReadLimit: read.ChunkedReadLimit, HTTPClientConfig: read.HTTPClientConfig,
		})
		require.NoError(t, err)
		set, err := client.Read(t.Context(), &prompb.Query{EndTimestampMs: math.MaxInt64, Matchers: []*prompb.LabelMatcher{{Name: "__name__", Value: "remote"}}}, true)
		require.NoError(t, err)
		require.True(t, set.Next())
		require.False(t, set.Next())
		require.NoError(t, set.Err())
	}
	for _, file := range conf.RuleFiles {
		require.NotEmpty(t, readDoc(t, filepath.Join(filepath.Dir(page), filepath.Base(file))))
	}
	for _, scrape := range conf.ScrapeConfigs {
		require.Contains(t, text, m.nodes[0].cfg.HTTP)
		client, err := commonconfig.NewClientFromConfig(scrape.HTTPClientConfig, "test")
		require.NoError(t, err)
		response, err := fleet.Ask(t.Context(), client, http.MethodGet, scrape.Scheme+"://"+m.nodes[0].cfg.HTTP+scrape.MetricsPath, nil, nil)
		client.CloseIdleConnections()
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, response.Status)
		require.Contains(t, string(response.Body), "muster_")
	}
}

// tracesArrive starts a node with a tracing configuration, sends a write with a sampled trace
// context, and checks that spans are exported.
func tracesArrive(t *testing.T, text string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	c, service := &collector{}, grpc.NewServer()
	coltracepb.RegisterTraceServiceServer(service, c)
	go func() { _ = service.Serve(listener) }()
	defer service.Stop()
	require.Contains(t, text, "collector:4317")
	flags, err := configFromFlags(t, "--tracing.config", strings.ReplaceAll(text, "collector:4317", listener.Addr().String()))
	require.NoError(t, err)
	b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Tracing = flags.Tracing })
	b.post(0, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)), "traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	b.stop(0) // stopping the node flushes its spans
	c.mu.Lock()
	defer c.mu.Unlock()
	require.NotEmpty(t, c.spans)
}

func TestTheOpenTelemetrySDKSendsWithTheManualsVariables(t *testing.T) {
	m := newManual(t)
	variables := regexp.MustCompile(`(?m)^    (OTEL_\w+)="?([^"\n]*)`).FindAllStringSubmatch(m.fill(readDoc(t, "docs/send.md")), -1)
	for _, v := range variables {
		t.Setenv(v[1], v[2])
	}
	require.Contains(t, os.Getenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"), m.nodes[0].cfg.Write)
	exporter, err := otlpmetrichttp.New(t.Context())
	require.NoError(t, err)
	provider := sdk.NewMeterProvider(sdk.WithReader(sdk.NewPeriodicReader(exporter)))
	gauge, err := provider.Meter("test").Int64Gauge("visitors")
	require.NoError(t, err)
	gauge.Record(t.Context(), 7)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
	defer cancel()
	require.NoError(t, provider.Shutdown(ctx))
	require.Len(t, m.query(0, "-t", "team-a", "visitors"), 1)
}
