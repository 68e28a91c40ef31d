package packed_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestAPassingLackOfDescriptorsIsNoDamage(t *testing.T) {
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	done := make(chan struct{})
	defer func() { <-done }()
	end := time.Now().Add(300 * time.Millisecond)
	go func() {
		defer close(done)
		for time.Now().Before(end) {
			for _, l := range []syscall.Rlimit{{Max: limit.Max}, limit, limit, limit, limit, limit, limit, limit} {
				_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &l) // only the soft limit changes
			}
		}
	}()
	for time.Now().Before(end) {
		_, err := blockdir.Probe("testdata/packed-1", ulid.ULID{1})
		require.NotErrorIs(t, err, blockdir.ErrDamaged)
	}
}
