package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/layout"
)

// undoBed is a cluster with a bucket and the tenant a.
type undoBed struct {
	*bed
	bucket string
}

func newUndoBed(t *testing.T, nodes int, gateways ...[]string) undoBed {
	bucket := t.TempDir()
	b := slottedBed(t, nodes, 1, fewSlots, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		c.StoreGateway.Shards = gateways
	})
	b.cli(0, "tenant", "create", "a")
	return undoBed{b, bucket}
}

func (b undoBed) lastImport() admin.Import {
	var list admin.Imports
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "bucket", "imports", "-o", "json")), &list))
	return list.Imports[len(list.Imports)-1]
}

// bring imports blocks, and returns all output.
func (b undoBed) bring(args ...string) string {
	out, msg, code := b.try(0, append([]string{"bucket", "import", "-t", "a"}, args...)...)
	require.Zero(b.t, code, msg)
	return out + msg
}

func (b undoBed) requireSamples(want int) {
	b.t.Helper()
	for i := range b.nodes {
		out := b.cli(i, "query", "-t", "a", "-o", "json", "sum(count_over_time(old[1y]))")
		require.Contains(b.t, out, fmt.Sprintf(`"%d"`, want))
		require.NotContains(b.t, out, "may be missing")
	}
}

func TestAnImportCanBeUndoneUntilItIsMergedWithAnother(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 2)
		b.bring(blockToImport(t, t.TempDir(), 1, 721*time.Hour, layout.Thanos{}))
		dir := blockToImport(t, t.TempDir(), 2, 722*time.Hour, layout.Thanos{})
		out := b.bring(dir)
		number := fmt.Sprint(b.lastImport().Number)
		require.Contains(t, out, "muster bucket undo-import --tenant a "+number)
		require.NotContains(t, b.bring(dir), "undo-import")
		time.Sleep(5 * time.Minute) // uploaded blocks would be merged by now
		require.Regexp(t, `a +`+number+` +undoable +1 `, b.cli(1, "bucket", "imports", "-t", "a"))
		require.Contains(t, b.cli(1, "bucket", "undo-import", "-t", "a", "--dry-run", number), "1 marked")
		b.requireSamples(3000)
		for _, want := range []string{"1 marked", "0 marked"} {
			require.Contains(t, b.cli(1, "bucket", "undo-import", "-t", "a", number), want)
			b.requireSamples(1000)
		}
		require.Regexp(t, "import undone.*import "+number, b.cli(0, "cluster", "events"))
		_, msg, _ := b.try(0, "bucket", "undo-import", "-t", "a", "1")
		require.Contains(t, msg, "has no import 1")
		require.Contains(t, msg, "next:  `muster bucket imports`")

		b.bring(dir)
		b.cli(0, "settings", "set", "deletion_delay=0s")
		time.Sleep(5 * time.Minute)
		_, msg, code := b.try(0, "bucket", "undo-import", "-t", "a", fmt.Sprint(b.lastImport().Number))
		require.NotZero(t, code)
		require.Contains(t, msg, "merged its samples with others")
		b.requireSamples(3000)
	})
}

func TestAnUndoneImportIsNotReadFromAGatewayThatStillHasIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t)
		b := newUndoBed(t, 1, []string{g.Address})
		b.cli(0, "settings", "set", "history=off")
		b.bring("--no-wait", blockToImport(t, t.TempDir(), 1, 721*time.Hour, layout.Thanos{}))
		b.bring("--no-wait", blockToImport(t, t.TempDir(), 2, 722*time.Hour, layout.Thanos{}))
		require.NoError(t, g.Sync(b.bucket))
		b.requireSamples(3000)
		b.cli(0, "bucket", "undo-import", "-t", "a", fmt.Sprint(b.lastImport().Number))
		b.requireSamples(1000)
	})
}

func TestAnImportNamesItsDeletionsAndRestoresWhatTheyRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		dir := blockToImport(t, t.TempDir(), 3, 721*time.Hour, layout.Thanos{})
		b.cli(0, "series", "delete", "-t", "a", `old{i="0000"}`)
		b.cli(0, "series", "delete", "-t", "a", "--now", `old{i="0001"}`)
		b.cli(0, "series", "delete", "-t", "a", "other")
		records := b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()
		id := func(i int) string { return fmt.Sprint(records[i].GetId()) }
		for i, out := range []string{b.bring("--dry-run", dir), b.bring(dir), b.bring(dir)} {
			require.Contains(t, out, []string{"1 new", "1 new", "0 new"}[i])
			require.Contains(t, out, "deletion "+id(0)+" hides")
			require.Contains(t, out, "deletion "+id(1)+" removes")
			require.NotContains(t, out, "deletion "+id(2))
			require.NotContains(t, out, "can be queried")
		}
		b.requireSamples(1000)
		b.cli(0, "series", "undelete", "-t", "a", id(0))
		b.cli(0, "series", "forget", "-t", "a", "--force", id(1))
		require.Contains(t, b.bring(dir), "can be queried")
		b.requireSamples(3000)
		require.Contains(t, b.bring(dir), "0 new")
	})
}
