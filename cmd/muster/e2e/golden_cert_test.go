package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestCertAndTokenCommands compares the output of the cert and token commands, including errors,
// with golden files.
func TestCertAndTokenCommands(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.cli(0, "tenant", "create", "team-a")
		session := func(name string, lines ...string) {
			t.Helper()
			var text strings.Builder
			for _, line := range lines {
				shown := b.transcript(0, wordsOf(strings.ReplaceAll(line, "OUT", b.dir)))
				shown = regexp.MustCompile(`(?s)-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----`).ReplaceAllString(shown, "CERTIFICATE")
				for told := range strings.Lines(shown) {
					if !strings.HasPrefix(told, "2> CA rotation in progress") { // skip progress lines, whose number depends on timing
						text.WriteString(told)
					}
				}
			}
			golden(t, name, text.String())
		}
		session("cert",
			"cert show",
			"cert issue thanos",
			"cert issue --role node thanos --out OUT",
			"cert issue --role reader thanos --tenant nobody --out OUT",
			"cert issue --role reader thanos --ttl soon --out OUT",
			"cert issue --role reader thanos --tenant team-a --ttl 90d --out OUT --dry-run",
			"cert issue --role reader thanos --tenant team-a --ttl 90d --out OUT",
			"cert issue --role reader thanos --out OUT",
			"cert show",
			"cert revoke 0",
			"cert renew --dry-run",
			"cert renew",
			"cert rotate-ca --finish",
			"cert rotate-ca --dry-run",
			"cert rotate-ca",
			"cert rotate-ca",
			"cert ca",
			"cert show",
			"cert rotate-ca --finish",
			"cert show",
			"cert issue --role writer router --out OUT/to/be/made",
		)
		session("token",
			"secret new",
			"token list",
			"token create",
			"token create --role king",
			"token create --role viewer --ttl soon",
			"token create --role operator --ttl 30d",
			"token create --role operator --uses 2",
			"token create --role node --uses 0",
			"token create --role node --uses 5 --ttl 30d",
			"token list",
			"token revoke nobody",
			"tenant token create team-b",
			"tenant token create team-a --ttl 30d",
			"tenant token list team-a",
			"tenant token revoke team-a",
			"tenant token revoke team-a nobody",
		)
		// A refused certificate request leaves no key file behind.
		left, err := filepath.Glob(filepath.Join(b.dir, "*.key"))
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Join(b.dir, "thanos.key")}, left)
		st, err := os.Stat(left[0])
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), st.Mode().Perm())
	})
}
