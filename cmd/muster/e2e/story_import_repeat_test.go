package e2e

import (
	"context"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/ship/layout"
)

// failToImport expects a conflict from an import into the tenant a, and returns the messages.
func (b *historyBed) failToImport(args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(0, append([]string{"bucket", "import", "-t", "a"}, args...)...)
	require.Equal(b.t, 4, code, out+msg)
	require.NotContains(b.t, out, "can be queried")
	return msg
}

// runAdvice runs the command with a verb that a message quotes.
func (b *historyBed) runAdvice(message, verb string) {
	b.t.Helper()
	b.cli(0, strings.Fields(matchIn(b.t, message, "`muster ("+verb+" [^`]*)`"))...)
}

func (b *historyBed) awaitErasedDeletions() {
	b.await("all deletions are erased", func() bool {
		records := b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()
		erased := 0
		for _, d := range records {
			if d.GetBucketErasedMs() != 0 {
				erased++
			}
		}
		return erased > 0 && erased == len(records)
	})
}

func TestARepeatedImportFailsForTheStepOfACorrectedList(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "settings", "set", "deletion_delay=5s", "--now")
		dir := hourToImport(t, hourTwoMonthsAgo(), 1, "east", "north", "west")
		b.importWith(nil, dir)
		b.cli(0, "tenant", "set", "a", "--series-retention", `[{match: '{site=~"east|wset"}', keep: 5y}, {keep: 30d}]`)
		b.awaitErasedDeletions()
		require.Contains(t, b.importWith(nil, dir), "series_retention keeps some series")

		b.cli(0, "tenant", "set", "a", "--series-retention", `[{match: '{site=~"east|west"}', keep: 5y}, {keep: 30d}]`)
		b.awaitErasedDeletions()
		b.failToImport("--dry-run", dir)
		msg := b.failToImport(dir)
		require.Contains(t, msg, "a step of a former series_retention")
		require.Equal(t, "60 complete", b.result(0))

		b.runAdvice(msg, "series forget")
		require.Contains(t, b.importWith(nil, dir), "1 new")
		require.Equal(t, "120 complete", b.result(0))
		require.Contains(t, b.importWith(nil, dir), "1 already imported")
	})
}

func TestARepeatedImportIgnoresDeletedSamplesThatTheCurrentListExpires(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "settings", "set", "deletion_delay=5s", "--now")
		dir := hourToImport(t, hourTwoMonthsAgo(), 1, "east", "west")
		b.importWith(nil, dir)
		b.cli(0, "series", "delete", "-t", "a", `{site="west"}`)
		for _, keep := range []string{"20d", "40d"} {
			b.cli(0, "tenant", "set", "a", "--series-retention", `[{match: '{site="west"}', keep: `+keep+`}]`)
			time.Sleep(time.Minute)
			b.awaitErasedDeletions()
			require.Contains(t, b.importWith(nil, dir), "1 already imported")
		}
		require.Equal(t, "60 complete", b.result(0))
	})
}

func TestARepeatedImportFailsForALaterDeletion(t *testing.T) {
	for name, c := range map[string]struct{ selector, left string }{
		"of one series":      {`{site="west"}`, "60 complete"},
		"of the whole block": {"old", "0 complete"},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				dir := hourToImport(t, hourTwoMonthsAgo(), 1, "east", "west")
				b.importWith(nil, dir)
				b.cli(0, "series", "delete", "-t", "a", c.selector)
				b.runAdvice(b.failToImport(dir), "series undelete")
				require.Contains(t, b.importWith(nil, dir), "can be queried")

				b.cli(0, "series", "delete", "-t", "a", "--now", "other")
				b.cli(0, "series", "delete", "-t", "a", "--now", c.selector)
				b.failToImport(dir)
				b.awaitErasedDeletions()
				msg := b.failToImport(dir)
				require.Equal(t, c.left, b.result(0))
				b.runAdvice(msg, "series forget")
				require.Contains(t, b.importWith(nil, dir), "can be queried")
				require.Equal(t, "120 complete", b.result(0))
			})
		})
	}
}

func TestAnImportThatFailsForADeletionStillUploadsItsNewBlocks(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := t.TempDir()
		blockToImport(t, dir, 2, twoMonths, layout.Thanos{})
		b.importWith(nil, dir)
		b.cli(0, "series", "delete", "-t", "a", `{i="0000"}`)
		blockToImport(t, dir, 2, 2*twoMonths, layout.Thanos{})
		b.failToImport(dir)
		require.Equal(t, "2000 complete", b.result(0))
	})
}

// progressHook calls a function at the first line of progress with a prefix, and keeps all lines.
type progressHook struct {
	prefix string
	call   func()
	once   sync.Once
	text   strings.Builder
}

func (h *progressHook) Write(line []byte) (int, error) {
	if strings.HasPrefix(string(line), h.prefix) {
		h.once.Do(h.call)
	}
	return h.text.Write(line)
}

func (b *historyBed) importWithHook(ctx context.Context, hook *progressHook, args ...string) int {
	return cli.Run(ctx, append([]string{"muster", "bucket", "import", "-t", "a", "--data-dir", b.nodes[0].cfg.DataDir}, args...), io.Discard, hook)
}

func TestAnImportFailsIfASkippedBlockVanishesMeanwhile(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := t.TempDir()
		earlier := b.importAsBlock(blockToImport(t, dir, 1, twoMonths, layout.Thanos{}))
		blockToImport(t, dir, 1, 2*twoMonths, layout.Thanos{})
		hook := &progressHook{prefix: "importing", call: func() { require.NoError(t, os.RemoveAll(earlier)) }}
		require.Equal(t, 4, b.importWithHook(t.Context(), hook, dir))
		require.Contains(t, hook.text.String(), "was undone or lost while this import ran")
		b.importWith(nil, dir)
		require.Equal(t, "2000 complete", b.result(0))
	})
}

func TestAnInterruptedImportNeitherSucceedsNorWarns(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "series", "delete", "-t", "a", "other")
		dir := t.TempDir()
		b.importWith(nil, blockToImport(t, dir, 1, twoMonths, layout.Thanos{}))
		blockToImport(t, dir, 1, twoMonths, layout.Thanos{Downsample: layout.Downsample{Resolution: 300_000}})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		hook := &progressHook{prefix: "skipping", call: cancel}
		require.NotZero(t, b.importWithHook(ctx, hook, "--dry-run", dir))
		require.NotContains(t, hook.text.String(), "warning")
	})
}
