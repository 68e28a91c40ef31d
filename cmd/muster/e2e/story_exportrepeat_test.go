package e2e

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

// readParts matches the progress of each part that an export has read, and captures its start.
var readParts = regexp.MustCompile(`(?m)^(?:exported|no change) up to day \d+/\d+, (\S+) to`)

// exportA exports tenant a through a node. It returns the messages, and the age of each part that was read.
func (b *bed) exportA(i int, dir string, flags ...string) (messages string, read []time.Duration) {
	b.t.Helper()
	_, messages, code := b.try(i, append([]string{"tenant", "export", "a", dir}, flags...)...)
	require.Zero(b.t, code, messages)
	for _, match := range readParts.FindAllStringSubmatch(messages, -1) {
		start, err := time.Parse(time.RFC3339, match[1])
		require.NoError(b.t, err)
		read = append(read, time.Since(start))
	}
	return messages, read
}

func TestARepeatedExportReadsOnlyWhatMayHaveChanged(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			withHistory(t, nodes, func(t *testing.T, b *historyBed) {
				dir, want := t.TempDir(), b.writeForExport()
				importAges := func(metric string, days ...int) string {
					old := blocksOfAges(t, []string{metric}, days...)
					want = slices.Sorted(slices.Values(append(want, samplesInBlocks(t, old)...)))
					return b.importWith(nil, old)
				}
				importAges("first", 3, 20, 400)
				messages, _ := b.exportA(0, dir)
				require.Regexp(t, `exported up to day 1/40[12], `, messages)
				require.Equal(t, want, samplesInBlocks(t, dir))
				_, read := b.exportA(1, dir)
				require.Empty(t, read)

				for i := range nodes {
					b.stop(i)
					b.start(i)
					b.settle()
				}
				b.awaitListing()
				_, read = b.exportA(2, dir)
				require.Less(t, slices.Max(read), 2*oneDay)

				imported := importAges("second", 20, 100)
				_, read = b.exportA(0, dir)
				require.Equal(t, want, samplesInBlocks(t, dir))
				require.Len(t, slices.DeleteFunc(read, func(age time.Duration) bool { return age < 2*oneDay }), 2)

				b.undoImport(imported)
				b.stop(nodes - 1)
				late := sample{labels.FromStrings("__name__", "late"), time.Now().Add(-23 * time.Hour).UnixMilli(), 1}
				b.write(0, "a", late)
				want = slices.Sorted(slices.Values(append(want, fmt.Sprint(late.labels, " ", late.t, " 1"))))
				b.exportA(0, dir)
				require.Equal(t, want, samplesInBlocks(t, dir))
				_, read = b.exportA(1, dir)
				require.Empty(t, read, "with a stopped node")
			})
		})
	}
}

func TestAnExportWarnsOnlyWhileSelectedSamplesCanBeBroughtBack(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		const list = `[{match: '{__name__=~".+:.+"}', keep: 5y}, {keep: 30d}]`
		b.cli(0, "settings", "set", "deletion_delay=10m")
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"job:raw:sum", "raw"}, 100))
		b.write(0, "a", batch("recent", 20, time.Now().UnixMilli())...)
		warnings := func(dir string, flags ...string) string {
			messages, _ := b.exportA(1, dir, flags...)
			return strings.Join(regexp.MustCompile(`(?m)^warning: .*`).FindAllString(messages, -1), "\n")
		}
		dir := t.TempDir()
		b.cli(0, "tenant", "set", "a", "--series-retention", list)
		b.await("the raw series is hidden", func() bool { return b.samplesOf(1, "raw") == 0 })
		require.Contains(t, warnings(dir), "a shortened series_retention hides selected samples")
		require.Len(t, samplesInBlocks(t, dir), 21)
		require.Empty(t, warnings(t.TempDir(), "--match", `{__name__=~"job:.*"}`))
		require.Empty(t, warnings(t.TempDir(), "--start", "now-90d"))
		b.cli(0, "tenant", "set", "a", "--series-retention", "default")
		require.Empty(t, warnings(dir))
		require.Len(t, samplesInBlocks(t, dir), 22)

		b.cli(0, "series", "delete", "-t", "a", "recent")
		require.Empty(t, warnings(t.TempDir(), "--match", `{__name__=~".*raw.*"}`))
		advice := matchIn(t, warnings(t.TempDir()), "`muster (series undelete .*?)`")
		b.cli(0, strings.Fields(advice)...)
		require.Empty(t, warnings(dir))

		b.cli(0, "tenant", "set", "a", "--series-retention", list)
		b.await("the steps are final", func() bool { return b.stepsAreErased("30d") })
		require.Empty(t, warnings(dir))
		require.Len(t, samplesInBlocks(t, dir), 22, "the expired sample stays")
	})
}

func TestATokenForSeveralTenantsAddsNoLabelToAnExport(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		own := sample{labels.FromStrings("__name__", "m", "tenant_id", "own"), time.Now().UnixMilli(), 1}
		b.cli(0, "tenant", "create", "shared")
		b.write(0, "a", own)
		b.write(0, "shared", batch("other", 1, own.t)...)
		b.cli(0, "settings", "set", "tenant_auth=token")
		b.awaitListing()
		token := b.newTenantToken("a", "--also", "shared", "--access", "read")
		through := []string{"--server", "http://" + b.nodes[0].cfg.Write, "--token-file", b.save("team.token", token)}
		dir := t.TempDir()
		messages, _ := b.exportA(0, dir, through...)
		require.NotContains(t, messages, "warning")
		require.Equal(t, []string{fmt.Sprint(own.labels, " ", own.t, " 1")}, samplesInBlocks(t, dir))

		shared := t.TempDir()
		b.cli(0, append([]string{"tenant", "export", "shared", shared}, through...)...)
		require.Len(t, samplesInBlocks(t, shared), 1)
		require.NotContains(t, samplesInBlocks(t, shared)[0], "tenant_id")
		b.tenantCaller(token).gets("/api/v1/series?match[]=m&tenant_label=omit", 200, `"exported_tenant_id":"own"`)
	})
}

func TestAnInterruptedCommandSaysSoAndContinues(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		old := blocksOfAges(t, []string{"m"}, 2, 3, 4, 5, 6)
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", "groups: [{name: g, rules: [{record: 'm:sum', expr: sum(m)}]}]"))
		dir := t.TempDir()
		for _, c := range []struct {
			progress string
			args     []string
		}{
			{"importing 3/", []string{"bucket", "import", "-t", "a", old}},
			{"evaluated day 3/", []string{"rules", "backfill", "-t", "a", "--start", "now-7d"}},
			{"exported up to day", []string{"tenant", "export", "a", dir}},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			out := &progressHook{prefix: c.progress, call: cancel}
			code := cli.Run(ctx, slices.Concat([]string{"muster", "--data-dir", b.nodes[0].cfg.DataDir}, c.args), out, out)
			cancel()
			require.Equal(t, exitFailed, code, &out.text)
			require.Contains(t, out.text.String(), "muster: the command was interrupted\n  next:  repeat the command to continue")
			b.cli(0, c.args...)
		}
		require.Equal(t, 25, b.samplesOf(0, "m:sum"))
		require.Len(t, samplesInBlocks(t, dir), 5+25+5, "samples, results and stale markers")
	})
}
