package history

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestOnlyUnmarkedSeriesOfOlderBlocksNeedAGuess(t *testing.T) {
	for form, exact := range map[exported.Form]bool{{}: false, exported.Guessed: false, exported.Marked: true} {
		r, guesses := request{form: form}, 0
		r.Plan = &Plan{Tenant: Tenant{Label: "t", ReplicaLabel: "r"}}
		r.WroteAs = func(string, string, labels.Labels) bool { guesses++; return false }
		require.Equal(t, `{exported_t="x", r="y"}`, r.restore(labels.FromStrings(exported.Mark, "1,0", "exported_r", "y", "exported_t", "x")).String())
		require.Zero(t, guesses)
		require.Equal(t, `{t="x"}`, r.restore(labels.FromStrings("exported_t", "x")).String())
		require.Equal(t, exact, guesses == 0)
	}
}
