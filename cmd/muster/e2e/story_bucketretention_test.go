package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestABucketRetentionMarksOldBlocksAfterTheDelay(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { bucketRetentionMarksOldBlocks(t, nodes) })
		})
	}
}

// The tenant "hurried" is a control: its marks prove that the bucket retention has been applied.
func bucketRetentionMarksOldBlocks(t *testing.T, nodes int) {
	bucket := t.TempDir()
	b := slottedBed(t, nodes, 3, fewSlots, shortBlocks, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		c.Purge = server.PurgeConfig{Interval: time.Second, CountInterval: time.Second}
	})
	// The bucket's clock is the file system's, which may be behind the virtual clock.
	info, err := os.Stat(bucket)
	require.NoError(t, err)
	age := 10*time.Hour + max(time.Since(info.ModTime()), 0)
	for _, tenant := range []string{"a", "hurried"} {
		b.oldBlock(tenant, age)
		b.cutAndShip(tenant)
	}
	marked := func(tenant string, want bool) error {
		err := errors.New("no block of " + tenant)
		for id, isMarked := range markedBlocks(t, bucket) {
			if meta, _ := os.ReadFile(filepath.Join(bucket, id, "meta.json")); !strings.Contains(string(meta), `"tenant_id": "`+tenant+`"`) {
				continue
			}
			err = nil
			if isMarked != want {
				return fmt.Errorf("block %s: marked is not %v", id, want)
			}
		}
		return err
	}
	testkit.Eventually(b.t, "the preview counts the blocks", func() error {
		_, msg, _ := b.try(1, "settings", "set", "tenant_defaults.bucket_retention=1y", "--dry-run")
		if !strings.Contains(msg, "2 tenants would drop from unlimited to 1y") || !strings.Contains(msg, "up to 0 B in 0 blocks") {
			return errors.New(msg)
		}
		return nil
	})
	_, msg, _ := b.try(1, "tenant", "set", "a", "--bucket-retention", "1h")
	for _, want := range []string{"shorter than retention for a:", "from unlimited to 30d", "delayed until", "`muster tenant set a --bucket-retention 0s` undoes"} {
		require.Contains(t, msg, want)
	}
	require.Contains(t, b.cli(2, "tenant", "show", "a"), `"bucket_retention": "1h"`)
	testkit.Until(b.t, "the periodic count includes the upload", func() bool {
		_, msg, _ := b.try(2, "tenant", "set", "a", "--retention", "1h", "--dry-run")
		return strings.Contains(msg, "up to ") && !strings.Contains(msg, "up to 0 B")
	})
	_, msg, _ = b.try(2, "tenant", "set", "a", "--retention", "1h")
	require.Regexp(t, `bucket retention of tenant a drops from unlimited to 1h.*\n  up to .* in [1-9] blocks`, msg)

	file := filepath.Join(b.dir, "tenants.yaml")
	require.NoError(t, os.WriteFile(file, []byte("- {id: hurried, retention: 1h, bucket_retention: 2h}\n"), 0o600))
	_, msg, _ = b.try(0, "tenant", "apply", "-f", file, "--now")
	require.Regexp(t, `(?s)bucket retention of tenant hurried drops from unlimited to 2h.*cannot be undone`, msg)
	testkit.Eventually(b.t, "--now marks the blocks", func() error { return marked("hurried", true) })
	require.NoError(t, marked("a", false))
	b.cli(0, "tenant", "set", "a", "--now")
	testkit.Eventually(b.t, "the delay is ended", func() error { return marked("a", true) })
}
