package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

const keepYearsPage = "docs/keep-years.md"

func TestKeepingWhatMattersAsTheManualSays(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		b.cli(0, "tenant", "create", "team-a")
		series, dir := labels.FromStrings("__name__", "http_requests_total", "job", "shop"), t.TempDir()
		for _, days := range []time.Duration{50, 3} {
			var times []int64
			for minute := range time.Duration(120) {
				times = append(times, time.Now().Add(-days*oneDay+(minute-60)*time.Minute).UnixMilli())
			}
			block := apitest.Block{ID: ulid.Make(), Series: []apitest.BlockSeries{apitest.FloatSeries(series, func(at int64) float64 { return float64(at / 500) }, times...)}}
			require.NoError(t, block.Write(dir))
		}
		b.cli(0, "bucket", "import", "-t", "team-a", dir)
		b.write(0, "team-a", sample{series, time.Now().UnixMilli(), 1})
		b.cli(0, "settings", "set", "deletion_delay=5m")
		b.followGuide(readDoc(t, keepYearsPage))

		b.await("the raw series are erased", func() bool { return b.stepsAreErased("30d") })
		require.Empty(t, b.alarms(0))
		require.Empty(t, b.query(1, "-t", "team-a", "--time", "now-50d", "http_requests_total"))
		require.Len(t, b.query(1, "-t", "team-a", "--time", "now-3d", "http_requests_total"), 1)
		// The rate's last digit depends on the group's evaluation times.
		require.Regexp(t, `job="shop"}  (2|2\.0{12}\d*|1\.9{12}\d*)\n`, b.cli(2, "query", "-t", "team-a", "--time", "now-50d", "job:http_requests:rate5m"))
	})
}

func TestExportsAndCopiesAsTheManualSays(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := t.TempDir()
		local := strings.NewReplacer(" team-a.blocks -", " "+dir+"/team-a.blocks -", " to team-a.blocks", " to "+dir+"/team-a.blocks", " renamed.blocks", " "+dir+"/renamed.blocks",
			" team-a.token", " "+dir+"/team-a.token", " muster-ca.pem", " "+dir+"/muster-ca.pem", "10.0.0.1:19291", b.nodes[0].cfg.Write)
		b.cli(0, "tenant", "create", "team-a", "--out-of-order-window", "1d")
		for _, age := range []time.Duration{3 * time.Hour, 0} {
			b.write(0, "team-a", sample{labels.FromStrings("__name__", "up", "job", "=1+1"), time.Now().Add(-age).UnixMilli(), 1})
		}
		b.cli(0, "settings", "set", "tenant_auth=token")
		b.awaitListing()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "team-a.token"), []byte(b.newTenantToken("team-a", "--access", "read")), 0o600))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "muster-ca.pem"), []byte(b.cli(0, "cert", "ca")), 0o600))
		b.followGuide(local.Replace(readDoc(t, "docs/export.md")))
		require.Contains(t, b.cli(0, "query", "-t", "shop", "-o", "csv", "count_over_time(up[1d])"), `,"'=1+1",2`)
	})
}

func TestARunningNodeIsBackedUpAndRestoredAsTheManualSays(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		const tenant, total = "default-tenant", `sum(count_over_time(up[1y])) or label_replace(count_over_time(up:sum[1y]), "of", "rule", "", "")`
		dir := t.TempDir()
		local := strings.NewReplacer(" node.snapshot", " "+dir+"/node.snapshot", " backup/", " "+dir+"/backup/")
		saving, restoring, _ := strings.Cut(local.Replace(sectionOf(t, "docs/backup.md", "Back up a running node")), "To restore them")
		b.write(0, tenant, sample{labels.FromStrings("__name__", "up"), time.Now().UnixMilli(), 1})
		b.cli(0, "bucket", "import", "-t", tenant, blocksOfAges(t, []string{"up"}, 3, 20))
		b.followGuide(saving)

		b.cli(0, "rules", "apply", "-t", tenant, b.save("r.yml", "groups: [{name: g, rules: [{record: 'up:sum', expr: sum(up)}]}]"))
		b.cli(0, "rules", "backfill", "-t", tenant, "--start", "now-21d", "--end", "now-1d")
		time.Sleep(10 * time.Minute) // the rule's input ends
		want := b.query(0, "-t", tenant, total)
		require.Len(t, want, 2)
		require.Equal(t, map[string]float64{"{}": 10}, b.query(0, "-t", tenant, "count_over_time(up:sum[1y] offset 1d)"))
		require.NoError(t, os.Remove(filepath.Join(dir, "node.snapshot")))
		b.followGuide(saving)
		b.stop(0)

		fresh := b.spare()
		b.nodes[fresh].cfg.Bucket = bucketConfig(t.TempDir())
		b.start(fresh)
		b.cli(fresh, "cluster", "init", "--name", "another", "--replication-factor", "1")
		name := strings.Fields(b.cli(fresh, strings.Fields(matchIn(t, restoring, "`muster (.*?)`"))...))[1]
		b.followGuide(strings.NewReplacer(" NAME", " "+name, "    muster", fmt.Sprintf("    n%d$ muster", fresh+1)).Replace(restoring))
		require.Equal(t, want, b.query(fresh, "-t", tenant, total))
	})
}

func TestPushingAValueWithCurlAsTheManualSays(t *testing.T) {
	t.Parallel()
	testkit.Long(t)
	testkit.Program(t, "curl")
	pushAsTheManualSays(t, 0, "")
}

func TestPushingAValueWithPromtoolAsTheManualSays(t *testing.T) {
	t.Parallel()
	testkit.Long(t)
	if testkit.Race {
		t.Skip("runs in make test-all, because an old promtool would leave the whole race part as not run")
	}
	help, err := exec.CommandContext(t.Context(), testkit.Program(t, "promtool"), "push", "metrics", "--help").CombinedOutput()
	if err != nil {
		testkit.NotRun(t, "promtool 2.46 or later")
	}
	path := ""
	if !strings.Contains(string(help), "--remote-write.path") {
		path = matchIn(t, sectionOf(t, "docs/send.md", "From a script"), "append `(.*?)`")
	}
	pushAsTheManualSays(t, 1, path)
}

// pushAsTheManualSays runs the guide's command with the given index, and appends path to its address.
func pushAsTheManualSays(t *testing.T, index int, path string) {
	t.Helper()
	b := newBed(t, 1, 1)
	b.cli(0, "settings", "set", "tenant_auth=token")
	b.cli(0, "tenant", "create", "team-a")
	b.save("team-a.token", b.newTenantToken("team-a"))
	section := sectionOf(t, "docs/send.md", "From a script")
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", strings.Replace(commandsIn(section)[index], "n1:19291", b.nodes[0].cfg.Write+path, 1))
	cmd.Dir = b.dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Empty(t, b.query(0, "-t", "team-a", matchIn(t, section, cronAlertRow)))
}
