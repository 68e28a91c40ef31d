//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestAThanosCompactorWithItsOwnRetentionCausesNoLoss(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	h := &historyBed{bucket: t.TempDir()}
	h.bed = slottedBed(t, 1, 1, fewSlots, h.configure)
	h.cli(0, "settings", "set", "history=read")
	h.cli(0, "tenant", "create", "a")
	dir := t.TempDir()
	for _, age := range []time.Duration{twoMonths, 3 * twoMonths} {
		window := time.Now().Add(-age).Truncate(8 * time.Hour)
		for i := range time.Duration(6) {
			blockToImport(t, dir, 1, time.Since(window)-i*2*time.Hour-time.Minute, layout.Thanos{})
		}
	}
	h.cli(0, "bucket", "import", "-t", "a", dir)
	require.Equal(t, "12000 complete", h.result(0))
	compact := func() (marks []string) {
		out, err := exec.CommandContext(t.Context(), "thanos", "compact", "--objstore.config", string(bucketConfig(h.bucket)), "--data-dir", t.TempDir(),
			"--http-address", freeAddress(t, h.net+".9"), "--consistency-delay=0s", "--downsampling.disable", "--retention.resolution-raw=100d").CombinedOutput()
		require.NoError(t, err, "%s", out)
		h.relist()
		require.Empty(t, h.nodes[0].node.Bucket.Catalogue.Latest().Losses)
		require.Equal(t, "6000 complete", h.result(0))
		marks, _ = filepath.Glob(h.bucket + "/*/deletion-mark.json")
		return marks
	}
	marks := compact()
	require.GreaterOrEqual(t, len(marks), 10, "six expired blocks, and four inputs of a compaction")
	for _, mark := range marks { // the default --delete-delay passes
		aged := regexp.MustCompile(`"deletion_time":\d+`).ReplaceAllString(readText(t, mark), fmt.Sprint(`"deletion_time":`, time.Now().Add(-49*time.Hour).Unix()))
		require.NoError(t, os.WriteFile(mark, []byte(aged), 0o600))
	}
	require.Empty(t, compact())
	require.NotContains(t, h.alarms(0), "bucket")
}
