//go:build integration

package life

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestSabotageIsCaught compiles the product with one deliberate bug at a time, and expects a short
// life to fail in the check that is meant to find that bug.
func TestSabotageIsCaught(t *testing.T) {
	for name, bug := range map[string]struct{ file, correct, broken, actions, failure string }{
		"one copy counts as a quorum": {
			"ingest/quorum/tracker.go", "quorum: uint8(quorum)", "quorum: min(1, uint8(quorum))",
			strings.Repeat("partition,", 30) + "partition", "FAILED: a complete answer of n. differs from the ledger: .* acknowledged samples",
		},
		"the healer fetches nothing": {
			"api/repair/healer.go", "h.fetchAll(ctx, st, slices.Sorted(maps.Keys(minutes)),", "h.fetchAll(ctx, st, nil,",
			"stop,stop,stop", "FAILED: .* in the stores, .* acknowledged samples",
		},
		"the shipper sees no blocks": {
			"ship/shipper.go", "sources := s.cfg.Sources()", "sources := s.cfg.Sources()[:0]",
			"none", "FAILED: in the bucket, .* acknowledged samples",
		},
	} {
		t.Run(name, func(t *testing.T) {
			original, err := filepath.Abs(filepath.Join("..", "..", bug.file))
			require.NoError(t, err)
			source, err := os.ReadFile(original)
			require.NoError(t, err)
			require.Contains(t, string(source), bug.correct, "the code has changed: choose another place for this bug")

			broken, overlay := filepath.Join(t.TempDir(), "broken.go"), filepath.Join(t.TempDir(), "overlay.json")
			replacements, err := json.Marshal(map[string]map[string]string{"Replace": {original: broken}})
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(overlay, replacements, 0o600))
			require.NoError(t, os.WriteFile(broken, []byte(strings.Replace(string(source), bug.correct, bug.broken, 1)), 0o600))

			out, err := exec.Command("go", "test", "-vet=off", "-overlay", overlay, "-run", "^TestLife$", ".", "-actions", bug.actions).CombinedOutput()
			require.Error(t, err, "the bug was not noticed")
			require.Regexp(t, bug.failure, string(out))
			require.Contains(t, string(out), "seed 1:")
		})
	}
}
