package server

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
)

// blockStates returns the ledger's entry for each state of a local block. A waiting block has none.
func blockStates(now time.Time) map[string]*ship.Entry {
	earlier := now.Add(-time.Hour)
	return map[string]*ship.Entry{
		"waiting":    nil,
		"just":       {Uploaded: now, Verified: now},
		"hour":       {Uploaded: earlier, Verified: earlier},
		"fetched":    {Fetched: true, Verified: now},
		"lost":       {Uploaded: earlier, Verified: earlier, Lost: true, Losses: 1},
		"lost twice": {Uploaded: earlier, Verified: earlier, Lost: true, Losses: 2},
		"empty":      {Verified: now},
	}
}

// A cell lists the ways in which the node lets go of a block: by retention (R), by a drop for disk space (D), and by
// its own removal from the cluster without copying the block to another node (L).
func TestALocalBlockIsDeletedOnlyIfItsCopyInTheBucketAllowsIt(t *testing.T) {
	buckets := []string{"none", "healthy", "doubted", "held", "suspected"}
	for block, row := range map[string]string{
		//             none healthy doubted held suspected
		"waiting":    "RD-  ---     ---     ---  ---",
		"just":       "RD-  -DL     ---     -DL  --L",
		"hour":       "RD-  RDL     ---     -DL  --L",
		"fetched":    "RD-  -DL     ---     -DL  --L",
		"lost":       "RD-  ---     ---     ---  ---",
		"lost twice": "RD-  R--     ---     ---  ---",
		"empty":      "RD-  RDL     ---     -DL  --L",
	} {
		for i, want := range strings.Fields(row) {
			t.Run(block+"/"+buckets[i], func(t *testing.T) {
				got := []byte("---")
				for k, letsGo := range []func(*localBlock) bool{(*localBlock).expires, (*localBlock).isDropped, (*localBlock).isLeftToBucket} {
					testkit.Bubble(t, func(t *testing.T) {
						if letsGo(newLocalBlock(t, blockStates(time.Now())[block], buckets[i])) {
							got[k] = "RDL"[k]
						}
					})
				}
				require.Equal(t, want, string(got))
			})
		}
	}
}
