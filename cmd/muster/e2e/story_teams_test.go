package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// cachedSteps returns the number of steps that node i has served from its result cache.
func (b *bed) cachedSteps(i int) float64 {
	return b.scrape(b.t, i)[`muster_query_cache_steps_total{result="hit"}`]
}

// teamSamples returns a current sample for each value of the label team. The value "" omits the label.
func teamSamples(teams ...string) (out []sample) {
	time.Sleep(time.Second)
	for _, team := range teams {
		ls := labels.NewBuilder(labels.FromStrings("__name__", "m")).Set("team", team).Labels()
		out = append(out, sample{ls, time.Now().UnixMilli(), 1})
	}
	return out
}

// writesTeams sends teamSamples through the last node, and requires a status.
func (b *bed) writesTeams(token, header string, status int, teams ...string) string {
	b.t.Helper()
	code, text := b.verdict(len(b.nodes)-1, header, snappy.Encode(nil, body(teamSamples(teams...)...)), "Authorization", "Bearer "+token)
	require.Equal(b.t, status, code, text)
	return text
}

// teamsBed has the tenants shared, a, b and c, and splits by the label team.
func teamsBed(t *testing.T, nodes int) *bed {
	b := slottedBed(t, nodes, min(nodes, 3), fewSlots)
	for _, id := range []string{"shared", "a", "b", "c"} {
		b.cli(0, "tenant", "create", id)
	}
	b.cli(0, "settings", "set", "tenant_auth=token", "split_tenant_label=team")
	return b
}

// messagesOf requires an exit code of a command, and returns its stderr.
func (b *bed) messagesOf(code int, args ...string) string {
	b.t.Helper()
	_, msg, got := b.try(0, args...)
	require.Equal(b.t, code, got, msg)
	return msg
}

func TestATokenWritesOnlyForItsTenants(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		token := b.newTenantToken("shared", "--also", "b,a", "--also", "a,shared", "--access", "write")
		require.Contains(t, b.cli(0, "tenant", "token", "list", "shared"), "write-only, also for a, b ")
		b.writesTeams(token, "", 204, "", "a", "b")
		text := b.writesTeams(token, "", 400, "a", "c", "new")
		require.Contains(t, text, `does not cover tenant "c"`)
		require.Contains(t, text, `does not cover tenant "new"`)
		b.writesTeams(token, "b", 204, "")
		b.writesTeams(token, "shared", 204, "a")
		b.writesTeams(token, "c", 403, "a")
		b.writesTeams(token, "a|b", 400, "a")
		b.writesTeams(b.newTenantToken("shared"), "", 403, "a")
		b.writesTeams(b.newTenantToken("shared", "--also", "a", "--access", "read"), "", 403, "a")
		require.Equal(t, map[string]float64{`{tenant_id="shared"}`: 1, `{tenant_id="a"}`: 3, `{tenant_id="b"}`: 2}, b.query(0, "--all-tenants", "count_over_time(m[1h])"))
		b.noTenant(0, "new")
		b.awaitStatus("tenant shared: ")

		b.cli(0, "tenant", "delete", "a")
		b.writesTeams(token, "", 403, "a")
		b.cli(0, "tenant", "undelete", "a")
		b.writesTeams(token, "", 204, "a")
		b.cli(0, "tenant", "delete", "a")
		b.cli(0, "tenant", "create", "a")
		b.writesTeams(token, "", 403, "a")

		require.Contains(t, b.messagesOf(4, "tenant", "delete", "shared"), "also writes for b,")
		b.messagesOf(4, "tenant", "set", "shared", "--state", "suspended")
		b.cli(0, "tenant", "token", "revoke", "shared", strings.Split(token, ".")[1])
		b.cli(0, "tenant", "delete", "shared")

		require.Contains(t, b.messagesOf(1, "tenant", "token", "create", "a", "--also", "typo"), "there is no tenant typo")
		b.messagesOf(2, "tenant", "token", "create", "a", "--also", "")
		b.messagesOf(2, "tenant", "token", "create", "a", "--also", "*,b")
		b.messagesOf(2, "tenant", "token", "create", "a", "--also", "b", "--access", "rules")
	})
}

func TestATokenReadsItsTenantsWithTheirDeletions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 5)
		writer := b.newTenantToken("shared", "--also", "a,b,c")
		b.writesTeams(writer, "", 204, "", "a", "b", "c")
		time.Sleep(time.Second) // the last replica's write would invalidate the cache
		reader := b.callerOf("http://"+b.nodes[1].cfg.Write, b.newTenantToken("a", "--also", "shared,b", "--access", "read"))
		end := time.Now().Unix() + 120
		path := fmt.Sprintf("/api/v1/query_range?query=m&start=%d&end=%d&step=60", end-3*3600, end)
		sees := func(header string, want ...string) {
			t.Helper()
			for range 2 { // the second response comes from the cache
				var got []string
				for _, m := range regexp.MustCompile(`"tenant_id":"(\w+)"`).FindAllStringSubmatch(reader.gets(path, 200, "Muster-Complete", "X-Scope-OrgID", header), -1) {
					got = append(got, m[1])
				}
				require.Equal(t, want, got)
			}
		}
		sees("", "a", "b", "shared")
		require.Positive(t, b.cachedSteps(1))
		sees("shared|b|b", "b", "shared")
		sees("a", "a")
		plain := b.callerOf(reader.base, b.newTenantToken("a"))
		require.NotContains(t, plain.gets(path, 200, `"m"`), "tenant_id")
		plain.gets(path, 403, "", "X-Scope-OrgID", "a|b")
		for _, header := range []string{"c", "a|c", "|", "a|", "*"} {
			reader.gets(path, 403, "covers only a, b, shared", "X-Scope-OrgID", header)
		}
		reader.gets("/api/v1/tenant", 200, `"tenants":["a","b","shared"]`, "X-Scope-OrgID", "b")
		reader.gets("/api/v1/label/tenant_id/values", 200, `["a","b","shared"]`)
		reader.gets("/api/v1/query?query="+url.QueryEscape(`m{tenant_id="c"}`), 200, `"result":[]`)

		b.cli(0, "tenant", "set", "a", "--experimental-functions")
		reader.gets("/api/v1/query?query=limitk(1,m)", 400, "tenant b does not allow")
		reader.gets("/api/v1/query?query=limitk(1,m)", 200, "", "X-Scope-OrgID", "a")

		b.cli(0, "series", "delete", "--tenant", "b", "m")
		sees("", "a", "shared")
		b.writesTeams(writer, "", 204, "b")
		sees("", "a", "b", "shared")
		b.cli(0, "tenant", "delete", "b")
		b.cli(0, "tenant", "create", "b")
		b.writesTeams(b.newTenantToken("b"), "", 204, "")
		sees("", "a", "shared")
		reader.gets(path, 403, "", "X-Scope-OrgID", "b")
	})
}

func TestARestoredTokenCoversTheTenantsThatAreRestoredWithIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("shared", "--also", "a,b,c")
		file := filepath.Join(b.dir, "snapshot")
		b.cli(0, "snapshot", "save", file)
		b.cli(0, "tenant", "token", "revoke", "shared", strings.Split(token, ".")[1])
		for _, id := range []string{"shared", "a", "b"} {
			b.cli(0, "tenant", "delete", id)
		}
		b.cli(0, "tenant", "create", "b")
		for range 2 {
			b.cli(0, "snapshot", "restore", file, "--keep-tokens=false")
			b.writesTeams(token, "", 204, "", "a", "c")
			b.writesTeams(token, "", 403, "b")
			b.cli(0, "tenant", "set", "shared", "--active-series", "1000") // the next restore rewrites the tenant
		}
	})
}

func TestAChangeOfSettingsNamesTheSendersThatItRefuses(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		b.cli(0, "settings", "set", "tenant_auth=header", "split_tenant_label=")
		dryRun := func(setting string) string {
			return b.messagesOf(0, strings.Fields("settings set --dry-run "+setting)...)
		}
		token := b.newTenantToken("shared", "--also", "a")
		b.writesTeams(token, "", 204, "", "a")
		require.NotContains(t, dryRun("tenant_auth=token")+dryRun("tenant_auth=certificate tenant_certificate_field=commonName")+dryRun("split_tenant_label=team"), "warning")

		b.newTenantToken("b") // its sender does not use it
		b.write(1, "b", teamSamples("c", "not valid")...)
		b.writesTeams(token, "", 204, "c")
		require.Contains(t, dryRun("tenant_auth=token"), "senders of b are refused and drop their samples, because they send no token")
		require.Contains(t, dryRun("tenant_auth=certificate tenant_certificate_field=commonName"), "senders of b are refused")
		messages := b.messagesOf(0, "settings", "set", "split_tenant_label=team")
		require.Contains(t, messages, `senders of shared drop any series whose label team is "c", because`)
		require.Contains(t, messages, `senders of b drop any series whose label team is "not valid", because`)

		b.write(1, "b", teamSamples("c")...)
		require.Contains(t, dryRun("tenant_auth=token"), "senders of b, c are refused")
		require.Contains(t, dryRun("split_tenant_label="), "senders of c write to tenant b instead")
		require.NotContains(t, dryRun("max_tenants=77"), "warning")
		b.stop(1)
		b.cli(0, "tenant", "list")
		require.Contains(t, dryRun("tenant_auth=token"), "not all senders of n2 could be checked")
	})
}

func TestOnlyVectorGetsSuccessForAGetOfTheWriteURL(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		sender := b.callerOf("http://"+b.nodes[0].cfg.Write, b.newTenantToken("a", "--access", "write"))
		for _, path := range []string{"/api/v1/receive", "/api/v1/write", "/api/v1/push"} {
			sender.gets(path, http.StatusOK, "", "User-Agent", "Vector/0.46.1 (x86_64-unknown-linux-gnu)")
			sender.gets(path, http.StatusMethodNotAllowed, "POST", "User-Agent", "Prometheus/3.0.0")
			b.callerOf(sender.base, "").gets(path, http.StatusUnauthorized, "", "User-Agent", "Vector/0.46.1")
		}
	})
}
