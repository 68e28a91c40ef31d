package budget

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSpilledDataStaysReadableAndLeavesNoFile(t *testing.T) {
	m, dir := node(0), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "query-1.spill"), nil, 0o600))
	m.SpillTo(SpillConfig{Dir: dir, HasSpace: func(int64) bool { return true }})
	a := m.Open("a")
	defer a.Close()
	require.False(t, a.ShouldSpill(4*mib), "most reads need no file")
	require.False(t, a.ShouldSpill(minSpill-1))
	require.True(t, a.ShouldSpill(minSpill))

	var sent, kept [][]byte
	for i, size := range []int{minSpill, 20 * mib, 20 * mib, segmentBytes + 1, 1000} {
		sent = append(sent, bytes.Repeat([]byte{byte(i + 1)}, size))
		kept = append(kept, a.Spill(sent[i]))
	}
	for i := range sent {
		require.True(t, bytes.Equal(sent[i], kept[i]), "part %d", i)
	}
	require.Zero(t, a.Charged())
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, files)
}

func TestDataStaysInTheHeapIfTheFileCannotGrow(t *testing.T) {
	enough, data := func(int64) bool { return true }, make([]byte, 20*mib)
	for name, c := range map[string]struct {
		cfg     SpillConfig
		spilled int
	}{
		"disk reserve":     {SpillConfig{t.TempDir(), func(int64) bool { return false }}, 0},
		"no directory":     {SpillConfig{filepath.Join(t.TempDir(), "missing"), enough}, 0},
		"twice the budget": {SpillConfig{t.TempDir(), enough}, 2},
	} {
		m := NewMemory(segmentBytes, nil)
		m.SpillTo(c.cfg)
		a := m.Open("a")
		for range c.spilled {
			require.NotNil(t, a.Spill(data), name)
		}
		require.True(t, a.ShouldSpill(len(data)), name)
		require.Nil(t, a.Spill(data), name)
		require.False(t, a.ShouldSpill(len(data)), name)
		a.Close()
	}
}
