package prom

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestARangeQueryThatDoesNotFitRunsInPieces(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newWideCluster(t, 3)
		m := b.members[0]
		cfg := m.api.cfg
		cfg.Memory = nil
		form := overRange("sort(topk(3,abs(m)))", 6000) + "&limit=2"
		want := ask(t, New(cfg).Tenant("a"), "query_range", form)
		require.Len(t, want.Warnings, 2)
		require.Equal(t, want, ask(t, m.api.Tenant("a"), "query_range", form))
		recorded := m.api.recent(Caller{Operator: true}).Largest[0]
		require.Greater(t, recorded.Pieces, 1)
		require.EqualValues(t, 400, recorded.Series)
		_, refused := m.api.cfg.Memory.Used()
		require.Zero(t, refused)
		for form, obstacle := range map[string]string{
			form + "&stats=all": "the stats parameter",
			overRange("topk(3,abs(m))-scalar(sum(m@end()))", 6000):                "the @ modifier",
			overRange("topk(3,abs(m))-scalar(sum(m@end()))", 6000) + "&stats=all": "the stats parameter and the @ modifier",
		} {
			got := ask(t, m.api.Tenant("a"), "query_range", form)
			require.Equal(t, http.StatusUnprocessableEntity, got.code)
			require.Regexp(t, "cannot run in shorter pieces because of "+obstacle+"$", got.Error)
		}

		for _, other := range b.members[1:] {
			other.status = func(tsdb.Status) tsdb.Status { return tsdb.Status{} }
		}
		ask(t, m.api.Tenant("a"), "query_range", form).requireIncomplete(t)
	})
}

func TestEveryPieceHasAtLeastTwoSteps(t *testing.T) {
	for limit := 2; limit < 10; limit++ {
		for steps := 2; steps < 30; steps++ {
			p := pieceLength{limit: limit}
			for remaining := steps; remaining != 0; remaining -= p.running {
				require.GreaterOrEqual(t, p.start(remaining), 2)
				require.LessOrEqual(t, p.running, max(limit, 3))
			}
		}
	}
}
