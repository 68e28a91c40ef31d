package tsdb

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMakeRoomMergesOnlyIfSpaceIsTight(t *testing.T) {
	const reserve = 1 << 30
	b := newMergeBed(t)
	cfg, free := &b.DB.cfg, int64(2*reserve)
	cfg.MayMerge = always
	cfg.Limits.FakeFree = func(string) (int64, bool) { return free, true }
	b.tenant().measureDisk()
	b.DB.Space().MakeRoom(t.Context(), reserve)
	require.Len(t, b.archived(), 3)

	free = reserve + 1
	b.tenant().merges.lock()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	b.DB.Space().MakeRoom(canceled, reserve) // returns without the turn
	b.tenant().merges.unlock()

	b.DB.Space().MakeRoom(t.Context(), reserve)
	require.Len(t, b.archived(), 1)
}
