package ship

import (
	"fmt"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestALostBlockKeepsItsIDInTheLinesOfEveryRelease(t *testing.T) {
	id := ulid.Make()
	body := fmt.Appendf(nil, `{"block":"%s","lost":true,"waiting_block":"%s"}`, ulid.ULID{}, id)
	older := fmt.Appendf(nil, "%08x %s", blockdir.Checksum(body), body)
	current := appendLine(nil, Entry{Block: id, Lost: true})
	for _, line := range [][]byte{older, current[:len(current)-1]} {
		e, err := parseLine(line)
		require.NoError(t, err)
		require.Equal(t, id, e.Block)
		require.True(t, e.Lost)
	}
}
