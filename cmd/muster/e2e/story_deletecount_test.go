package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestADeletionReportsWhatItMatched(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 3, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		remove := func(args ...string) string {
			out, msg, code := b.try(0, append([]string{"series", "delete", "-t", "a"}, args...)...)
			require.Zero(t, code, msg)
			return out + msg
		}
		b.cli(0, "tenant", "create", "a", "--shards", "all")
		b.write(0, "a", batch("m", 3, time.Now().UnixMilli())...)
		b.write(0, "a", batch("spread", 60, time.Now().UnixMilli())...)
		b.cli(0, "bucket", "import", "-t", "a", blockToImport(t, t.TempDir(), 5, 48*time.Hour, layout.Thanos{}))

		for selector, hint := range map[string]string{`m{tenant_id="a"}`: "omit tenant_id", `{__name__=~"ol"}`: "the whole value", "typo": "check the selectors"} {
			require.Contains(t, remove(selector, "--dry-run"), hint)
			text := remove(selector)
			require.Contains(t, text, "no series matched")
			require.Contains(t, text, hint)
			require.NotContains(t, text, "are hidden")
		}

		both := []string{"m", `old{i="0000"}`, "--request-id", strings.Repeat("ab", 16)}
		text := remove(both...)
		require.Contains(t, text, "matched 4 series")
		require.NotContains(t, text, "warning")
		require.NotContains(t, remove(both...), "matched", "a retry cannot see the series")

		b.cli(0, "settings", "set", "history=off")
		require.Contains(t, remove("old", "--dry-run"), "the bucket was not searched")
		require.Contains(t, remove("old"), "the bucket was not searched")

		b.stop(2)
		require.Regexp(t, `could not all be counted: .*n3(?s:.*)matched [1-5]\d series`, remove("spread"))
	})
}
