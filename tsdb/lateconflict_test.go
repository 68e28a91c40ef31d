package tsdb

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A second value for an out-of-order timestamp is a conflict only in a request that may be a retry.
func TestWaitingForACompactionDoesNotHideAConflict(t *testing.T) {
	for repeat, second := range map[bool]Outcome{true: Conflict, false: Stored} {
		for _, waits := range []bool{false, true} {
			t.Run(fmt.Sprintf("repeat %t, waits %t", repeat, waits), func(t *testing.T) {
				testkit.Bubble(t, func(t *testing.T) {
					db, base, cut := openDB(t), start.UnixMilli(), make(chan struct{})
					mustStore(t, db, series{metric("up"), []sample{{base, 1}, {base - 9, 1}}})
					if waits {
						engineOf(t, db).setOOOCutDone(cut)
					}
					values, out, errs := []sample{{base - 5, 2}, {base - 5, 3}}, make([]Outcome, 2), make([]error, 2)
					var requests sync.WaitGroup
					for i := range values {
						requests.Go(func() {
							_, _, errs[i] = db.Append(t.Context(), acme, shareOf(series{metric("up"), values[i : i+1]}), repeat, false, out[i:i+1])
						})
						synctest.Wait()
					}
					waited := !slices.Contains(out, Stored)
					close(cut)
					requests.Wait()
					require.Equal(t, waits, waited)
					require.Equal(t, []error{nil, nil}, errs)
					require.ElementsMatch(t, []Outcome{Stored, second}, out)
					if repeat {
						contains(t, db, []sample{values[slices.Index(out, Stored)]})
					}
				})
			})
		}
	}
}
