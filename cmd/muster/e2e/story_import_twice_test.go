package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

// importWith imports into the tenant a, and returns the command's output.
func (b *historyBed) importWith(flags []string, dir string) string {
	b.t.Helper()
	out, msg, code := b.try(0, slices.Concat([]string{"bucket", "import", "-t", "a"}, flags, []string{dir})...)
	require.Zero(b.t, code, msg)
	return out + msg
}

func (b *historyBed) undoImport(output string) {
	b.t.Helper()
	b.cli(0, "bucket", "undo-import", "-t", "a", matchIn(b.t, output, `undo-import --tenant a (\d+)`))
}

func TestUndoingAnImportKeepsWhatAnotherHasSelected(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := t.TempDir()
		cut := time.Now().Add(-72*time.Hour + 500*time.Millisecond).Truncate(time.Millisecond).Format(time.RFC3339Nano)
		older := blockToImport(t, dir, 2, 72*time.Hour, layout.Thanos{})
		blockToImport(t, dir, 2, 48*time.Hour, layout.Thanos{})
		for _, c := range []struct {
			first, second []string
			want          string
		}{
			{nil, []string{"--match", `{i="0001"}`}, "2000 complete"},
			{nil, []string{"--match", "old"}, "4000 complete"},
			{nil, []string{"--start", "now-60h"}, "2000 complete"},
			{[]string{"--start", cut}, []string{"--start", cut, "--end", "now-60h"}, "1000 complete"},
			{[]string{"--end", "now-60h"}, nil, "4000 complete"},
		} {
			first, second := b.importWith(c.first, dir), b.importWith(c.second, dir)
			repeated := b.importWith(c.second, dir)
			require.Contains(t, repeated, "blocks: 0 new")
			require.NotContains(t, second+repeated, "warning")
			b.undoImport(first)
			require.Equal(t, c.want, b.result(0), c)
			b.undoImport(second)
			require.Equal(t, "0 complete", b.result(0), c)
		}
		b.importWith(nil, dir)
		require.Regexp(t, `warning: import \d+ already has 1 of the blocks`, b.importWith(nil, older))
	})
}

func TestSeveralDeletionsFilterAnImportedBlock(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		for i := range 3 {
			b.cli(0, "series", "delete", "-t", "a", "--now", fmt.Sprintf(`{i="%04d"}`, i))
		}
		time.Sleep(time.Minute)
		require.Contains(t, b.importWith(nil, blockToImport(t, t.TempDir(), 4, 72*time.Hour, layout.Thanos{})), "imported 1000 samples")
		require.Equal(t, "1000 complete", b.result(0))
	})
}
