package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server/datadir"
)

func TestDataDirInUse(t *testing.T) {
	in := &datadir.InUseError{Path: "d"}
	in.Owner.PID, in.Owner.Since = 4242, time.Date(2026, 11, 22, 15, 0, 0, 0, time.UTC)
	var f *failure
	require.ErrorAs(t, lockFailure(in), &f)
	require.Equal(t, "stop that server (systemctl stop muster, or kill 4242), or choose another --data-dir", f.Next)
	require.Equal(t, "2026-11-22T15:00:00Z", f.Since)
	require.ErrorAs(t, lockFailure(&datadir.InUseError{Path: "d"}), &f)
	require.Equal(t, "stop that server, or choose another --data-dir", f.Next)
	require.NoError(t, lockFailure(nil))
}
