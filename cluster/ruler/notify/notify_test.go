package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A fixture has a running Notifier and a mock Alertmanager, whose behaviour depends on the path prefix.
type fixture struct {
	*Notifier
	t        *testing.T
	cluster  *statetest.Cluster
	host     string
	shutDown func()
	log      bytes.Buffer

	lock     sync.Mutex
	received map[string][]model.Alert // by password and path prefix
	members  map[string]*Notifier
	fault    string // replaces the prefix /flaky
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	testkit.Bubble(t, func(t *testing.T) {
		f := &fixture{t: t, cluster: statetest.New(t, time.Now, nil), received: map[string][]model.Alert{}, members: map[string]*Notifier{}}
		f.cluster.PutTenant("a")
		f.cluster.PutTenant("b")
		f.putRules("a", 1)
		f.putRules("b", 1)
		f.host = testkit.NewServer(t, f).Listener.Addr().String()
		f.Notifier = New(Config{State: f.cluster.State, Now: time.Now, Members: f.memberNames, Relay: f.relay, Log: slog.New(slog.NewTextHandler(&f.log, nil))})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, f.Run(ctx)) })
		f.shutDown = func() {
			cancel()
			running.Wait()
		}
		defer f.shutDown()
		test(t, f)
	})
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	prefix := strings.TrimSuffix(r.URL.Path, "/api/v2/alerts")
	f.lock.Lock()
	if prefix == "/flaky" && f.fault != "" {
		prefix = f.fault
	}
	f.lock.Unlock()
	switch {
	case prefix == "/down" || bytes.Contains(body, []byte("Poison")):
		w.WriteHeader(http.StatusServiceUnavailable)
	case prefix == "/echo":
		http.Error(w, "wrong\npassword secret in "+r.Header.Get("Authorization")+strings.Repeat(" é\xff", 1<<10), http.StatusUnauthorized)
	case prefix == "/hang":
		<-r.Context().Done()
	case prefix == "/redirect":
		http.Redirect(w, r, "/login", http.StatusFound)
	case prefix == "/picky" && bytes.Contains(body, []byte("Bad")):
		http.Error(w, `"invalid label set"`, http.StatusBadRequest)
	case r.Method == http.MethodPost:
		var alerts []model.Alert
		assert.NoError(f.t, json.Unmarshal(body, &alerts))
		time.Sleep(time.Millisecond)
		_, password, _ := r.BasicAuth()
		f.lock.Lock()
		defer f.lock.Unlock()
		f.received[password+prefix] = append(f.received[password+prefix], alerts...)
	}
}

// putRules gives a tenant a recording rule and a number of alerting rules.
func (f *fixture) putRules(tenant string, alerting uint32) {
	file := &clusterpb.RuleFile{Namespace: "f", Text: fmt.Sprint(alerting), Rules: 1 + alerting, AlertingRules: alerting}
	f.cluster.Apply(&clusterpb.PutRules{Tenant: tenant, Files: []*clusterpb.RuleFile{file}})
}

func (f *fixture) use(prefixes ...string) { f.SetAlertmanagers(f.sectionsAt(prefixes...)) }

func (f *fixture) sectionsAt(prefixes ...string) Alertmanagers {
	var urls []string
	for _, prefix := range prefixes {
		urls = append(urls, "http://me:secret@"+f.host+prefix)
	}
	sections, err := FromURLs(urls...)
	require.NoError(f.t, err)
	return sections
}

func (f *fixture) fire(tenant, name string, count int) {
	f.Send(tenant, "up", slices.Repeat([]*rules.Alert{{Labels: labels.FromStrings("alertname", name)}}, count))
}

func (f *fixture) reportAfter(d time.Duration) *clusterpb.RulerStatus {
	time.Sleep(d)
	status := &clusterpb.RulerStatus{}
	f.Report(status)
	return status
}

func (f *fixture) requireCounts(sent, failed float64) {
	f.t.Helper()
	require.Equal(f.t, []float64{sent, failed}, []float64{testutil.ToFloat64(f.sent), testutil.ToFloat64(f.failed)})
}

func TestNotificationsFollowTheTenantsOptions(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "password"), []byte("filed\n"), 0o600))
		sections, err := Parse(fmt.Appendf(nil, `
default:
  alertmanagers: [{static_configs: &targets [{targets: [%q]}]}]
own:
  alert_relabel_configs: [{source_labels: [tenant_id], target_label: team}]
  alertmanagers:
  - static_configs: *targets
    path_prefix: own
    basic_auth: {username: me, password_file: password}
    alert_relabel_configs: [{source_labels: [alertname], regex: Noise, action: drop}]
`, f.host), dir)
		require.NoError(t, err)
		f.SetAlertmanagers(sections)
		f.cluster.Apply(&clusterpb.PutTenant{Id: "c", Spec: &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{
			Alertmanager: new("own"), GeneratorUrl: new("https://graphs.example/?q={expr}"),
			ExternalLabels: &clusterpb.ExternalLabels{Labels: []*clusterpb.ExternalLabel{{Name: "env", Value: "prod"}, {Name: "site", Value: "x"}}},
		}}})
		firing := rules.Alert{
			Labels: labels.FromStrings("tenant_id", "b", "site", "y"), Annotations: labels.FromStrings("summary", "down"),
			FiredAt: testkit.Epoch, ValidUntil: testkit.Epoch.Add(time.Hour),
		}
		resolved := firing
		resolved.ResolvedAt = testkit.Epoch.Add(time.Minute)
		f.Send("c", "up", []*rules.Alert{&firing, &resolved})
		f.fire("c", "Noise", 1)
		f.fire("a", "Noise", 1)
		require.Equal(t, []string{"default", "own"}, f.reportAfter(0).Alertmanagers)
		f.shutDown()
		want := slices.Repeat([]model.Alert{{
			Labels:      model.LabelSet{"tenant_id": "c", "exported_tenant_id": "b", "team": "c", "env": "prod", "site": "y"},
			Annotations: model.LabelSet{"summary": "down"}, StartsAt: firing.FiredAt, EndsAt: firing.ValidUntil, GeneratorURL: "https://graphs.example/?q=up",
		}}, 2)
		want[1].EndsAt = resolved.ResolvedAt
		require.Equal(t, want, f.received["filed/own"])
		require.Len(t, f.received[""], 1)
		f.requireCounts(3, 0)
	})
}

func TestFailuresAreReportedUntilTheyEnd(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.fire("a", "A", 1)
		require.Contains(t, f.reportAfter(time.Second).Undelivered[0].Error, `no Alertmanager "default"`)
		f.use("/picky", "/ok/")
		require.Empty(t, f.reportAfter(0).Undelivered)
		time.Sleep(probeEvery)
		require.Len(t, f.got("/picky"), 1, "the retry uses the new configuration")
		f.fire("a", "Bad", 2)
		u := f.reportAfter(time.Minute).Undelivered[0]
		require.Equal(t, "http://"+f.host+"/picky/api/v2/alerts refused the request with 400 Bad Request: invalid label set", u.Error)
		require.True(t, u.Partly)
		require.InDelta(t, 60_000, u.FailingMs, 1000)
		f.fire("a", "A", 1)
		require.Empty(t, f.reportAfter(time.Second).Undelivered)
		for prefix, want := range map[string]string{"/redirect": "discards the alerts", "/hang": "deadline exceeded"} {
			f.use(prefix)
			f.fire("a", "A", 1)
			u = f.reportAfter(time.Minute).Undelivered[0]
			require.Contains(t, u.Error, want)
			require.False(t, u.Partly)
		}
		f.shutDown()
		f.requireCounts(5, 5)
		require.Len(t, f.received["secret/ok"], 3)
		require.Contains(t, f.log.String(), "deadline exceeded")
		require.NotContains(t, f.log.String(), "secret")
	})
}

func TestOverflowAffectsOnlyItsTenant(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("")
		f.fire("a", "A", maxQueuedAlerts+5)
		f.fire("b", "B", 1)
		undelivered := f.reportAfter(time.Minute).Undelivered
		require.Len(t, undelivered, 1)
		require.Contains(t, undelivered[0].Error, "is full")
		f.requireCounts(maxQueuedAlerts+1, 5)
		time.Sleep(overflowReportedFor)
		f.fire("a", "A", 1)
		require.Empty(t, f.reportAfter(time.Second).Undelivered)

		large := strings.Repeat("x", maxQueuedBytes/3)
		f.Send("a", "up", []*rules.Alert{{Annotations: labels.FromStrings("a", large, "b", large, "c", large)}, {}})
		f.shutDown()
		f.requireCounts(maxQueuedAlerts+3, 6)
	})
}

func TestIdleQueuesAreRemovedAndCreatedAgain(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.putRules("a", 0)
		f.putRules("b", 0)
		f.use("")
		for range 20 {
			f.fire("a", "A", 1)
			time.Sleep(2 * idleTimeout)
			f.mu.Lock()
			assert.Empty(t, f.queues)
			assert.Empty(t, f.probes)
			f.mu.Unlock()
		}
		f.requireCounts(20, 0)
	})
}

func TestShutdownFlushesDespiteAHangingAlertmanager(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.use("/hang", "/ok")
		began := time.Now()
		f.fire("a", "A", 600)
		f.shutDown()
		require.Equal(t, flushTimeout, time.Since(began), "virtual time")
		f.fire("a", "A", 1)
		f.requireCounts(600, 602)
	})
}

func TestGeneratorURL(t *testing.T) {
	for want, options := range map[string]state.RuleOptions{
		"": {},
		"/p/graph?g0.expr=a+%22b%22&g0.tab=1&tenant=t": {ExternalURL: "/p/"},
		"/?q=a%20%22b%22":                {ExternalURL: "/p/", GeneratorURL: "/?q={expr}"},
		"/?json=%22a%20%5C%22b%5C%22%22": {GeneratorURL: "/?json=%22{expr}%22"},
	} {
		require.Equal(t, want, generatorURL(options, "t", `a "b"`))
		require.Empty(t, generatorURL(options, "t", strings.Repeat("a", maxLinkedBytes+1)))
	}
}

func TestInvalidConfigurationsAreRefusedWithoutTheirPasswords(t *testing.T) {
	for _, text := range []string{"am:9093", "me:secret@am", "ftp://me:secret@am", "http://me:secret%@am", "http://me:1/secret@am", "http://me:1#secret@am", "http://"} {
		_, err := FromURLs("http://am", text)
		require.ErrorContains(t, err, "URL 2 is invalid", text)
		require.NotContains(t, err.Error(), "secret")
	}
	section := func(item string) string { return "default: {alertmanagers: [" + item + "]}" }
	for _, c := range [][2]string{
		{"", "at the top level"},
		{"alerting: {alertmanagers: []}", "at the top level"},
		{"a b: {}", "invalid section name"},
		{"default:", `section "default": no targets`},
		{section("~"), "empty item"},
		{section("{dns_sd_configs: [{names: [am]}]}"), "service discovery is not supported"},
		{section("{shceme: http}"), "shceme"},
		{section("{timeout: 0s}"), "timeout must be positive"},
		{section("{tls_config: {ca_file: absent}}"), "absent"},
		{section("{static_configs: [{targets: ['me:secret@am:9093']}]}"), "basic_auth"},
		{section("{static_configs: [{targets: ['http://me:secret@am']}]}"), "not a valid hostname"},
	} {
		_, err := Parse([]byte(c[0]), t.TempDir())
		require.ErrorContains(t, err, c[1])
		require.NotContains(t, err.Error(), "secret")
	}
}
