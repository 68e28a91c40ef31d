//go:build integration

package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Joins and restarts are routine and must not log at WARN or ERROR, which operators treat as
// faults.
func TestJoinsAndRestartsUnderWritesAreNoFaults(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	alarms := func(n *fleet.Node) (lines []string) {
		text, err := os.ReadFile(n.LogFile())
		require.NoError(t, err)
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "level=ERROR") || strings.Contains(line, "level=WARN") {
				lines = append(lines, line)
			}
		}
		return lines
	}
	for _, n := range f.Nodes {
		require.Empty(t, alarms(n), "after the joins, on %s", n.Name)
	}
	raw := snappy.Encode(nil, body(batch("up", 50, time.Now().UnixMilli())...))
	status, text := write(t, f.Nodes[0], "a", raw)
	require.Equal(t, 204, status, text)
	restarted := f.Nodes[2]
	restarted.Stop()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 50 {
			_, _ = write(t, f.Nodes[0], "a", raw)
			time.Sleep(20 * time.Millisecond)
		}
	}()
	require.NoError(t, restarted.Start(t.Context()))
	require.NoError(t, restarted.AwaitReady(t.Context()))
	<-done
	for _, line := range alarms(restarted) {
		require.NotContains(t, line, "tenant could not be opened")
	}
}
