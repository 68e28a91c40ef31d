package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestApplyManyTenants creates many tenants and deletes them again.
func TestApplyManyTenants(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		var text strings.Builder
		for i := range 100 {
			fmt.Fprintf(&text, "- id: team-%03d\n", i)
		}
		file := filepath.Join(b.dir, "tenants.yaml")
		require.NoError(t, os.WriteFile(file, []byte(text.String()), 0o600))
		require.Contains(t, b.cli(1, "tenant", "apply", "-f", file), "100 created, 0 changed, 0 deleted, 0 unchanged")
		require.Contains(t, b.cli(2, "tenant", "apply", "-f", file), "0 created, 0 changed, 0 deleted, 100 unchanged")
		require.NoError(t, os.WriteFile(file, []byte("- id: team-007\n"), 0o600))
		require.Contains(t, b.cli(0, "tenant", "apply", "-f", file, "--prune"), "99 deleted, 1 unchanged")
	})
}
