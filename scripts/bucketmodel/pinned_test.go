package bucketmodel

import (
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// pinned holds histories that have found a fault. They depend on the random choices within the steps, but not on the
// weights. make mutations needs the first four.
var pinned = []struct {
	name  string
	seed  uint64
	steps string
}{
	{"an upload before a take-over", 1, "backlog,days,move"},
	{"a compaction around a loss", 56, "backlog,backlog,minutes,days,days,vanish,vanish,disk,days,upload"},
	{"a deletion and a partial second upload", 7, "backlog,delete,days,disk,minutes,expire"},
	{"imports of equal size and time", 1, "twins,twins,twins,twins,days"},
	{"a backup from before a loss and a take-over", 342, "backlog,vanish,return,restore,import,vanish,switch,restore"},
	{"a newer catalogue of a predecessor", 349, "backlog,switch,move,upload,vanish,import,upload,switch,upload,return"},
	{"a newer catalogue of a copy in the former bucket", 1410, "backlog,copy,switch,days,minutes,vanish,copy,backlog,upload,delete,expire"},
	{"a second upload with late samples", 74, "backlog,upload,return,upload,vanish,delete,undo,import,vanish,days"},
	{"a second upload from a merged local block", 268, "backlog,vanish,minutes,import,delete,vanish,import,upload,vanish,backlog,expire"},
	{"an erasure of shared deletions by a copy", 1850, "backlog,upload,disk,delete,switch,delete,upload,move,days,move,expire"},
	{"a lost erasure", 506, "backlog,upload,upload,upload,delete,vanish,import,undo,minutes,minutes"},
	{"a lost upload without a record", 1063, "backlog,move,copy,import,upload,delete,switch,vanish,errors,switch"},
	{"merged local blocks in the wrong bucket", 1447, "backlog,errors,switch,days,vanish,minutes,days,switch"},
	{"a typo, and steps around a loss", 2, "backlog,backlog,days,typo,keep,vanish,keep,days,keep"},
	{"a second upload without the samples that have left the node", 719, "backlog,keep,days,return,vanish,days,vanish,restore,days,restore"},
	{"late samples beside a shipped block, and the wrong bucket", 1933, "backlog,vanish,upload,vanish,typo,restore,restore,vanish,vanish,switch,expire"},
}

func TestPinnedHistories(t *testing.T) {
	testkit.Long(t)
	seen := map[effect]int{}
	ran := 0
	for _, history := range pinned {
		t.Run(history.name, func(t *testing.T) {
			for e := range simulate(t, history.seed, history.steps) {
				seen[e]++
			}
			ran++
		})
	}
	if ran == len(pinned) {
		assertAllEffects(t, seen)
	}
}
