package ship

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

const secret = "hunter2"

// deletionOf returns a final deletion that is erased on the nodes.
func deletionOf(id uint64, name, pattern string, start, end int64) Deletion {
	return Deletion{ID: id, Final: id, NodesErasedMs: 1, StartMs: start, EndMs: end, Selectors: [][]Matcher{{{labels.MatchRegexp, name, pattern}}}}
}

var secretDeletion = deletionOf(1, "password", "hun.*", 0, 9*hour)

func compile(t *testing.T, all ...Deletion) deleted.Set {
	set, err := Deletions(all).Final()
	require.NoError(t, err)
	return set
}

// writeSecret writes a block with two series, of which one has the secret. If asSymbol is true, only the
// label strings of that series remain.
func writeSecret(t *testing.T, dir string, asSymbol bool) {
	all := []labels.Labels{labels.FromStrings("__name__", "up"), labels.FromStrings("__name__", "up", "password", secret)}
	path := filepath.Join(dir, writeSeries(t, dir, 0, all, func(_, j int) float64 { return float64(j) }).String())
	if !asSymbol {
		return
	}
	block, err := promtsdb.OpenBlock(nil, path, nil, nil)
	require.NoError(t, err)
	require.NoError(t, block.Delete(t.Context(), 0, 2*hour, labels.MustNewMatcher(labels.MatchEqual, "password", secret)))
	c, err := promtsdb.NewLeveledCompactorWithOptions(t.Context(), nil, nil, []int64{2 * hour}, nil, promtsdb.LeveledCompactorOptions{MaxBlockChunkSegmentSize: 16 << 10})
	require.NoError(t, err)
	_, err = c.Write(dir, block, 0, 2*hour, nil)
	require.NoError(t, errors.Join(err, block.Close(), os.RemoveAll(path)))
	require.True(t, hasSecret(t, dir))
}

// hasSecret reports whether the index of any block in dir, even a partial one, has the secret.
func hasSecret(t *testing.T, dir string) (found bool) {
	files, _ := filepath.Glob(filepath.Join(dir, "*", indexName))
	for _, name := range files {
		data, err := os.ReadFile(name)
		require.NoError(t, err)
		found = found || bytes.Contains(data, []byte(secret))
	}
	return found
}

func TestUploadsOmitFinalDeletions(t *testing.T) {
	testkit.Long(t)
	pending := compile(t, secretDeletion)
	pending[0].Final = 0
	for name, c := range map[string]struct {
		records         deleted.Set
		asSymbol, stays bool
		samples         int
	}{
		"a series":   {compile(t, secretDeletion), false, false, samples},
		"a symbol":   {compile(t, deletionOf(1, "password", "hun.*", 3*hour, 4*hour)), true, false, samples},
		"some times": {compile(t, deletionOf(1, "password", ".+", 30_000, 90_000)), false, true, 2*samples - 3},
		"everything": {compile(t, deletionOf(1, "__name__", ".+", 0, 2*hour)), false, false, 0},
		"pending":    {pending, false, true, 2 * samples},
	} {
		for how, space := range map[string]error{" merged": nil, " unmerged": errors.New("the disk is full")} {
			t.Run(name+how, func(t *testing.T) {
				b := newBed(t, "a")
				b.shipper.cfg.Deletions = func(tsdb.Key) deleted.Set { return c.records }
				b.shipper.cfg.CheckSpace = func(int64) error { return space }
				writeSecret(t, b.sources[0].Dir, c.asSymbol)
				b.sync(t)
				require.Zero(t, b.shipper.Pending())
				require.Equal(t, c.samples, samplesIn(t, b.root))
				require.Equal(t, c.stays, hasSecret(t, b.root))
			})
		}
	}
}

func TestUploadsApplyDeletionsToWrittenLabels(t *testing.T) {
	for _, name := range []string{"tenant_id", "exported_tenant_id"} {
		b := newBed(t, "a")
		b.shipper.cfg.Form = func() exported.Form { return exported.Marked }
		b.shipper.cfg.Deletions = func(tsdb.Key) deleted.Set { return compile(t, deletionOf(1, name, ".+", 0, 2*hour)) }
		all := []labels.Labels{labels.FromStrings("__name__", "up", "tenant_id", secret), labels.FromStrings("__name__", "up", "exported_tenant_id", "x")}
		writeSeries(t, b.sources[0].Dir, 0, all, func(int, int) float64 { return 1 })
		b.sync(t)
		require.Equal(t, samples, samplesIn(t, b.root))
		require.Equal(t, name != "tenant_id", hasSecret(t, b.root))
	}
}

func TestADeletionStopsARunningUpload(t *testing.T) {
	b := newBed(t, "a")
	var records deleted.Set
	b.shipper.cfg.Deletions = func(tsdb.Key) deleted.Set { return records }
	b.bucket.refuse = func(_, name string) error {
		if strings.Contains(name, chunksName) {
			records = compile(t, secretDeletion)
		}
		return nil
	}
	writeSecret(t, b.sources[0].Dir, false)
	for _, want := range []error{errNewDeletion, errInputsChanged, nil} {
		_, err := b.shipper.Sync(t.Context())
		require.ErrorIs(t, err, want)
	}
	require.Equal(t, samples, samplesIn(t, b.root))
	require.False(t, hasSecret(t, b.root))
}

func TestImportsOmitFinalDeletions(t *testing.T) {
	for name, want := range map[string]uint64{"tenant_id": 26, "exported_tenant_id": 26, "site": 0} {
		b := foreignBlock(t)
		b.Deleted = compile(t, deletionOf(1, name, ".+", 0, hour))
		got, err := b.Send(t.Context(), func(io.Reader) error { return nil })
		require.NoError(t, err)
		require.Equal(t, want, got, name)
	}
}
