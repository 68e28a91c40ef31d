package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

func currentSample(name string, pairs ...string) sample {
	return sample{labels.FromStrings(append(pairs, "__name__", name)...), time.Now().UnixMilli(), 1}
}

func (b *bed) postsWith(token, header string, samples ...sample) (int, string) {
	return b.post(0, header, snappy.Encode(nil, body(samples...)), "Authorization", "Bearer "+token)
}

func (b *bed) tenantCaller(token string) tokenCaller {
	return b.callerOf("http://"+b.nodes[0].cfg.Write, token)
}

func (b *bed) relabels(tenant, rules string) {
	file := filepath.Join(b.t.TempDir(), "rules.yaml")
	require.NoError(b.t, os.WriteFile(file, []byte(rules), 0o600))
	b.cli(0, "tenant", "set", tenant, "--relabel", file)
}

// exportsForC sends an OTLP gauge of team c.
func (b *bed) exportsForC(token, header string, at time.Time) (int, string) {
	export := fmt.Appendf(nil, `{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"secret_of_c","description":"help of c","gauge":{"dataPoints":[
		{"timeUnixNano":"%d","asDouble":1,"attributes":[{"key":"team","value":{"stringValue":"c"}}]}]}}]}]}]}`, at.UnixNano())
	return b.tenantCaller(token).send(http.MethodPost, "/api/v1/otlp/v1/metrics", export, "Content-Type", "application/json", "X-Scope-OrgID", header)
}

// unsplitBed is a teamsBed before the split. It also returns a token for all tenants.
func unsplitBed(t *testing.T) (*bed, string) {
	b := teamsBed(t, 1)
	b.cli(0, "settings", "set", "split_tenant_label=")
	token := b.newTenantToken("shared", "--also", "a,b,c")
	b.writesTeams(token, "", 204, "")
	return b, token
}

func TestTeamsRefusalsShowNoSeriesOfAnotherTenant(t *testing.T) {
	for name, home := range map[string]string{"the header names a covered tenant": "b", "the token was revoked": "shared"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := teamsBed(t, 1)
				token := b.newTenantToken("shared", "--also", "b,c")
				b.writesTeams(token, "", 204, "")
				b.exportsForC(token, home, time.Now().Add(-1000*time.Hour))
				if home == "shared" {
					b.cli(0, "tenant", "token", "revoke", "shared", strings.Split(token, ".")[1])
				}
				require.NotContains(t, b.tenantCaller(b.newTenantToken(home)).gets("/api/v1/tenant/refusals", 200, ""), "secret_of_c")
			})
		})
	}
}

func TestTeamsSeeOnlyTheMetadataOfTheirSeries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("shared", "--also", "c")
		b.writesTeams(token, "", 204, "")
		code, text := b.exportsForC(token, "", time.Now())
		require.Equal(t, 200, code, text)
		time.Sleep(5 * time.Second)
		require.NotContains(t, b.tenantCaller(b.newTenantToken("a", "--also", "shared")).gets("/api/v1/metadata", 200, ""), "secret_of_c")
		b.tenantCaller(b.newTenantToken("c", "--also", "shared")).gets("/api/v1/metadata", 200, "help of c")
	})
}

// Only the token's owner is protected from suspension, so no other tenant's requests may carry the teams' series.
func TestTeamsDoNotDependOnTheTenantInAHeader(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("shared", "--also", "a,b")
		require.Contains(t, b.writesTeams(token, "b", 403, "a"), "remove the header")
		b.cli(0, "tenant", "set", "b", "--state", "suspended")
		b.writesTeams(token, "", 400, "a", "b")
		require.Len(t, b.query(0, "-t", "a", "m"), 1)
	})
}

func TestTeamsSplitKeepsAPairDeduplicatedOrWarns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, token := unsplitBed(t)
		b.cli(0, "tenant", "set", "shared", "--ha")
		sumIn := func(tenant string) float64 {
			for range 3 {
				for _, replica := range []string{"one", "two"} {
					time.Sleep(time.Second)
					b.postsWith(token, "", currentSample("up", "team", "a", "cluster", "eu", "__replica__", replica))
				}
			}
			return b.query(0, "-t", tenant, "sum(up)")["{}"]
		}
		require.EqualValues(t, 1, sumIn("shared"))
		if !strings.Contains(b.messagesOf(0, "settings", "set", "split_tenant_label=team"), "warning") {
			require.EqualValues(t, 1, sumIn("a"))
		}
	})
}

func TestTeamsSplitKeepsRelabelRulesOrWarns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, token := unsplitBed(t)
		b.relabels("shared", "[{action: labeldrop, regex: password}]")
		b.writesTeams(token, "", 204, "a")
		if !strings.Contains(b.messagesOf(0, "settings", "set", "split_tenant_label=team"), "warning") {
			b.postsWith(token, "", currentSample("up", "team", "a", "password", "x"))
			require.Empty(t, b.query(0, "-t", "a", `up{password!=""}`))
		}
	})
}

func TestTeamsSplitWarnsOfALabelThatRelabelingHides(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, token := unsplitBed(t)
		b.relabels("shared", "[{action: labeldrop, regex: team}]")
		b.writesTeams(token, "", 204, "d")
		messages := b.messagesOf(0, "settings", "set", "split_tenant_label=team")
		b.writesTeams(token, "", 403, "d")
		require.Contains(t, messages, "warning")
	})
}

func TestTeamsSplitWarnsOfTheTenantLimit(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, _ := unsplitBed(t)
		b.cli(0, "settings", "set", "tenant_auth=header", "max_tenants=4")
		b.write(0, "a", teamSamples("d")...)
		messages := b.messagesOf(0, "settings", "set", "split_tenant_label=team")
		code, text := b.verdict(0, "a", snappy.Encode(nil, body(teamSamples("d")...)))
		require.Equal(t, 403, code, text)
		require.Contains(t, messages, "warning", text)
	})
}

// The first step of docs/secure.md, on a cluster that already splits.
func TestTeamsSecuringASplitClusterLosesNoSample(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		b.cli(0, "settings", "set", "tenant_auth=header")
		b.write(0, "shared", teamSamples("", "a")...)
		token, messages, code := b.try(0, "tenant", "token", "create", "shared", "--access", "write")
		require.Zero(t, code, messages)
		if !strings.Contains(messages, "--also") {
			b.writesTeams(strings.TrimSpace(token), "", 204, "", "a")
		}
	})
}

func TestTeamsCachedInfoEqualsUncached(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		b.cli(0, "settings", "set", "tenant_defaults.query.experimental_functions=true")
		token := b.newTenantToken("shared", "--also", "a")
		b.writesTeams(token, "", 204, "")
		b.postsWith(token, "", currentSample("up", "team", "a", "job", "j", "instance", "i"), currentSample("target_info", "job", "j", "instance", "i", "zone", "z"))
		end := time.Now().Unix() + 120
		path := fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=60", url.QueryEscape(`info(up{tenant_id="a"})`), end-3*3600, end)
		reader := b.tenantCaller(token)
		reader.gets(path, 200, "zone", "Cache-Control", "no-store")
		reader.gets(path, 200, "", "X-Scope-OrgID", "a")
		reader.gets(path, 200, "zone")
	})
}

func TestTeamsSplitImportKeepsDeletedSeriesHiddenOrWarns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		dir := blockToImport(t, t.TempDir(), 1, 721*time.Hour, layout.Thanos{})
		b.cli(0, "tenant", "create", "b")
		b.cli(0, "series", "delete", "-t", "a", "old")
		b.cli(0, "settings", "set", "split_tenant_label=team")
		if !strings.Contains(b.bring("--split", "--label", "team=b", dir), "warning") {
			require.Empty(t, b.query(0, "-t", "b", "count_over_time(old[1y])"))
		}
	})
}

func TestTeamsSplitImportFollowsTheExternalTenantLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		b.cli(0, "tenant", "create", "b")
		b.cli(0, "settings", "set", "split_tenant_label=tenant_id")
		dir := blockToImport(t, t.TempDir(), 1, 721*time.Hour, layout.Thanos{Labels: map[string]string{"tenant_id": "b"}})
		require.Contains(t, b.bring("--split", dir), "into tenant b")
	})
}
