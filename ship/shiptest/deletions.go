package shiptest

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Secret is a label value that must not stay in the bucket.
const Secret = "hunter2"

// DeletionOf returns a final deletion that is erased on the nodes.
func DeletionOf(id uint64, name, pattern string, start, end int64) layout.Deletion {
	return layout.Deletion{ID: id, Final: id, NodesErasedMs: 1, StartMs: start, EndMs: end, Selectors: [][]layout.Matcher{{{Type: labels.MatchRegexp, Name: name, Value: pattern}}}}
}

// SecretDeletion deletes the series with the Secret.
var SecretDeletion = DeletionOf(1, "password", "hun.*", 0, 9*Hour)

// CompileDeletions returns the filter for the final deletions.
func CompileDeletions(t *testing.T, all ...layout.Deletion) deleted.Set {
	set, err := layout.Deletions(all).Final()
	require.NoError(t, err)
	return set
}

// WriteSecret writes a block with two series, of which one has the secret. If asSymbol is true, only the
// label strings of that series remain.
func WriteSecret(t *testing.T, dir string, asSymbol bool) {
	all := []labels.Labels{labels.FromStrings("__name__", "up"), labels.FromStrings("__name__", "up", "password", Secret)}
	path := filepath.Join(dir, WriteSeries(t, dir, 0, all, func(_, j int) float64 { return float64(j) }).String())
	if !asSymbol {
		return
	}
	block, err := promtsdb.OpenBlock(nil, path, nil, nil)
	require.NoError(t, err)
	require.NoError(t, block.Delete(t.Context(), 0, 2*Hour, labels.MustNewMatcher(labels.MatchEqual, "password", Secret)))
	c, err := promtsdb.NewLeveledCompactorWithOptions(t.Context(), nil, nil, []int64{2 * Hour}, nil, promtsdb.LeveledCompactorOptions{MaxBlockChunkSegmentSize: 16 << 10})
	require.NoError(t, err)
	_, err = c.Write(dir, block, 0, 2*Hour, nil)
	require.NoError(t, errors.Join(err, block.Close(), os.RemoveAll(path)))
	require.True(t, HasSecret(t, dir))
}

// HasSecret reports whether the index of any block in dir, even a partial one, has the secret.
func HasSecret(t *testing.T, dir string) (found bool) {
	files, _ := filepath.Glob(filepath.Join(dir, "*", layout.IndexName))
	for _, name := range files {
		data, err := os.ReadFile(name)
		require.NoError(t, err)
		found = found || bytes.Contains(data, []byte(Secret))
	}
	return found
}

// SecretBlock returns a block from WriteSecret in a new directory.
func SecretBlock(t *testing.T, asSymbol bool) blockdir.Block {
	dir := t.TempDir()
	WriteSecret(t, dir, asSymbol)
	block, err := blockdir.Read(OnlyBlock(t, dir), BlocksOf(t, dir)[0])
	require.NoError(t, err)
	return block
}
