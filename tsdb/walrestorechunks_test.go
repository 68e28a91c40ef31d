package tsdb

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The check of the old WAL finds the samples in a head chunk file, which the opening after a crash discards.
func TestSkippedSamplesInAHeadChunkFileSurviveACrashAfterAnUpgrade(t *testing.T) {
	b := newEvictionBed(t)
	b.addExemplar()
	b.evictUnguarded()
	for offset := int64(500); offset < 600; offset += 2 {
		b.write(offset)
	}
	b.write(2000) // starts a new chunk
	b.restart(true)
	require.Equal(t, len(b.want), len(heldReadings(t, b.db, "m")), "after the upgrade")
	b.write(1500) // starts the WBL
	b.crash(false)
	require.Equal(t, len(b.want), len(heldReadings(t, b.db, "m")), "after the crash")
}
