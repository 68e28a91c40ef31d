package leader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThePauseBetweenRoundsIsShortAndNeverDelaysABatch(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		active                        bool
		every, sinceBatch, term, want time.Duration
	}{
		"no move":             {false, 500 * ms, 0, time.Hour, 0},
		"frequent batches":    {true, 100 * ms, 0, time.Hour, 50 * ms},
		"rare batches":        {true, time.Minute, 0, time.Hour, maxRoundPause},
		"a batch is due soon": {true, 500 * ms, 490 * ms, time.Hour, 10 * ms},
		"the move is stuck":   {true, 500 * ms, time.Minute, time.Hour, 0},
		"the term ends":       {true, 500 * ms, 0, ms, ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.term)
			defer cancel()
			moves, began := slotMoves{active: c.active, budget: newMoveBudget(c.every)}, time.Now()
			moves.budget.Sent(began.Add(-c.sinceBatch))
			moves.pause(ctx)
			require.Equal(t, c.want, time.Since(began), name)
		})
	}
}
