package life

import (
	"bytes"
	"time"

	"github.com/muster-metrics/muster/tsdb"
)

// shortMerges gives all permanent tenants blocks of four hours, and the one with the longest retention blocks of eight.
var shortMerges = tsdb.MergeSchedule{Widths: []time.Duration{4 * blockDuration, 2 * blockDuration}, Age: 2 * blockDuration, PerRetention: 2}

// mergedOverhang returns how much later a sample may expire because it is in a merged block.
func (s settings) mergedOverhang() time.Duration {
	if s.merges.Widths == nil {
		return 0
	}
	return s.merges.Widths[0] - blockDuration
}

// noteMerge counts a log line about a local merge. No action may make a merge fail.
func (l *nodeLog) noteMerge(line []byte) {
	switch {
	case bytes.Contains(line, []byte("merged local blocks")):
		l.journal.localMerges.Add(1)
		if bytes.Contains(line, []byte("packed=true")) {
			l.journal.packedMerges.Add(1)
		}
	case bytes.Contains(line, []byte("failed to merge local blocks")):
		l.journal.fail("%s: %s", l.node, line)
	}
}

func (c *cluster) checkMerges() {
	c.t.Logf("seed %d: the nodes logged %d merges of local blocks", *seedFlag, c.localMerges.Load())
	if c.localMerges.Load() == 0 {
		c.fail("no node has merged local blocks")
	}
	c.checkPacking()
}
