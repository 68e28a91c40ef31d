package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestDrainAndRemoveCommands drains and removes nodes, including the cases in which that is
// refused.
func TestDrainAndRemoveCommands(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 4, 3)
		testkit.Eventually(b.t, "n1 leads", func() error {
			if _, msg, code := b.try(0, "cluster", "transfer-leader", "n1"); code != 0 {
				return fmt.Errorf("exit %d: %s", code, msg)
			}
			return nil
		})
		b.settle()
		var text strings.Builder
		for _, line := range []string{
			"cluster drain",
			"cluster drain n9",
			"cluster drain n2 --if-version 1",
			"cluster drain n2 --dry-run",
			"cluster drain n2 --reason kernel",
			"cluster drain n2 --reason kernel -o json",
			"cluster drain n3",
			"cluster transfer-leader n2",
			"cluster transfer-leader n9",
			"cluster transfer-leader n1",
			"cluster transfer-leader n1 --dry-run",
			"cluster undrain n2",
			"cluster undrain n2 --dry-run",
			"cluster undrain n2 -o json",
			"cluster accept-loss",
			"cluster accept-loss --dry-run -o json",
			"cluster remove",
			"cluster remove n9",
			"cluster remove n4 --dry-run",
			"cluster remove n4 --dry-run -o json",
			"cluster remove n4 --bucket-is-enough",
			"cluster remove n4 --force",
			"cluster remove n4 --force --cancel",
			"cluster remove n4 --cancel",
			"ring set default --replication-factor 4",
			"cluster remove n4",
		} {
			text.WriteString(b.transcript(0, wordsOf(line)))
		}
		// The number of slots that two nodes have in common depends on how slots were placed, so it
		// is masked in the output.
		golden(t, "departure", regexp.MustCompile(`\b\d{3,} of 4096 slots`).ReplaceAllString(text.String(), "SOME of 4096 slots"))
	})
}
