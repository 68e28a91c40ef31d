package tsdb

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnEvictedSeriesRefusesASecondValue(t *testing.T) {
	b := newErasureBed(t)
	b.scrape(0, leakedSeries)
	other := series{leakedSeries, []sample{{b.kept[0].t, 2}}}
	expect(t, write(t, b.DB, false, other), Conflict)
	b.set = leakUntil(b.clock.now().UnixMilli(), 0)
	require.NoError(t, b.DB.Relief().EvictDeleted(t.Context(), acme))
	b.set = nil
	got := write(t, b.DB, false, other)
	expectHeld(t, b.DB, viewLabels(leakedSeries).String(), b.kept...)
	expect(t, got, Conflict)
}
