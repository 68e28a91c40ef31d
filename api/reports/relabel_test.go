package reports

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOneRelabelTrialRunsAtATimeAndNotForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		trials, began := make(relabelTrials, 1), time.Now()
		first, done, err := trials.start(t.Context())
		require.NoError(t, err)
		_, _, err = trials.start(t.Context())
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "fewer series")
		require.Equal(t, trialTimeout, time.Since(began))
		synctest.Wait()
		require.ErrorIs(t, first.Err(), context.DeadlineExceeded)
		done()
		_, done, err = trials.start(t.Context())
		require.NoError(t, err)
		done()
	})
}
