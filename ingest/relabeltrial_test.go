package ingest

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestATrialShowsWhatAWriteStores compares a dry run of relabelling rules with a real write of the
// same series.
func TestATrialShowsWhatAWriteStores(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) {
			tn.Relabel = []*relabel.Config{dropping("go_.*"), setting("cluster", "eu"), without("pod"), dropping("old")}
		})
		trial, err := n.ing.RelabelTrial(tenantID, nil)
		require.NoError(t, err)
		at := now()
		var want []string
		for _, c := range []struct {
			pairs []string
			rule  int
		}{
			{[]string{"__name__", "up", "job", "a", "pod", "x"}, 0},
			{[]string{"__name__", "go_gc", "job", "a"}, 1},
			{[]string{"__name__", "old"}, 4},
			{[]string{"__name__", "down", "cluster", "us"}, 0},
		} {
			out, rule, err := trial.Run(t.Context(), labels.FromStrings(c.pairs...))
			require.NoError(t, err)
			require.Equal(t, c.rule, rule, c.pairs)
			if !out.IsEmpty() {
				want = append(want, out.String())
			}
			w := n.post(request(sampleAt(at, c.pairs...)))
			require.Equal(t, 204, w.Code, "%s", w.Body)
		}
		n.has(tenantID, want...)
		require.Len(t, want, 2)

		trial, err = n.ing.RelabelTrial(tenantID, []*relabel.Config{without(".+")})
		require.NoError(t, err)
		out, rule, err := trial.Run(t.Context(), labels.FromStrings("__name__", "up"))
		require.NoError(t, err)
		require.True(t, out.IsEmpty())
		require.Zero(t, rule, "no rule drops it, and it has no labels")
		_, err = n.ing.RelabelTrial("nobody", nil)
		require.ErrorIs(t, err, ErrNoTenant)
	})
}
