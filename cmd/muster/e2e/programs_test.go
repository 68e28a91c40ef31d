//go:build integration

package e2e

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestSelftest(t *testing.T) {
	t.Parallel()
	bin, err := built()
	require.NoError(t, err)
	var out, msg bytes.Buffer
	cmd := exec.Command(bin, "selftest")
	cmd.Stdout, cmd.Stderr = &out, &msg
	require.NoError(t, cmd.Run(), "%s%s", &out, &msg)
	took := regexp.MustCompile(`\([0-9.]+ s\)`)
	golden(t, "selftest", "$ muster selftest\n"+took.ReplaceAllString(out.String(), "(SECONDS)"))
}

// TestAlertsFireWhenTheyShould runs the unit tests of the alerts.
func TestAlertsFireWhenTheyShould(t *testing.T) {
	t.Parallel()
	promtool := testkit.Program(t, "promtool")
	out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", filepath.Join(monitoringIn, "rules_test.yml"), filepath.Join(monitoringIn, "rules_leader_test.yml")).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
