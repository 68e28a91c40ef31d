package oslimit

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAmpleSpaceIsTrustedBrieflyForTheSameQuestion(t *testing.T) {
	const moreThanAnyDisk = math.MaxInt64 / 2
	dir, other := t.TempDir(), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := Limits{ampleDir: dir, ampleReserve: moreThanAnyDisk, ampleAt: time.Now()}
		require.NoError(t, l.Check(dir, moreThanAnyDisk))
		require.ErrorIs(t, l.Check(dir, moreThanAnyDisk+1), ErrDiskFull)
		require.ErrorIs(t, l.Check(other, moreThanAnyDisk), ErrDiskFull)
		time.Sleep(ampleTime)
		require.ErrorIs(t, l.Check(dir, moreThanAnyDisk), ErrDiskFull)
	})
}

func TestOnlyAmpleSpaceIsRemembered(t *testing.T) {
	const reserve = 1 << 30
	for free, want := range map[int64]bool{reserve + ampleBytes: false, reserve + ampleBytes + 1: true, math.MaxInt64: false} {
		l := Limits{FakeFree: func(string) (int64, bool) { return free, true }}
		require.NoError(t, l.Check("data", reserve))
		require.Equal(t, want, l.ampleDir == "data", "%d bytes are free", free)
	}
}
