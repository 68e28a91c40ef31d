package adopted

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A damaged block is renamed and kept, and only its own samples become unavailable.
func TestADamagedAdoptedBlockIsSetAsideAlone(t *testing.T) {
	testkit.Long(t)
	for name, file := range map[string]string{"index": "index", "chunks": "chunks/000001"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			a, blocks := sealed(t, dir)
			path := filepath.Join(blocks[1].ULID.String(), file)
			b, err := os.ReadFile(filepath.Join(a.Path(leaver, acme), path))
			require.NoError(t, err)
			b[len(b)-1] ^= 1 // corrupt the checksum at the end of the file
			require.NoError(t, os.WriteFile(filepath.Join(a.Path(leaver, acme), path), b, 0o600))
			for len(a.DamagedBlocks()) == 0 { // a chunk checksum mismatch is detected only when a query reads the chunk
				q, err := a.ChunkQuerier(leaver, acme, math.MinInt64, math.MaxInt64)
				require.NoError(t, err)
				set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
				for set.Next() {
					for it := set.At().Iterator(nil); it.Next(); {
						continue
					}
				}
				require.NoError(t, q.Close())
			}
			for range 2 {
				if got := held(t, a); len(got["a"]) != 2 || len(got["b"]) != 2 {
					t.Fatalf("%v", got)
				}
				st := a.Status(leaver, acme)
				if !st.Replayed || len(st.Gaps) != 1 || st.Gaps[0].Mint != blocks[1].MinTime {
					t.Fatalf("%+v, want a gap from %d", st, blocks[1].MinTime)
				}
				listed := a.DamagedBlocks()
				require.Len(t, listed, 1)
				require.Equal(t, blocks[1].ULID, listed[0].Block)
				require.FileExists(t, filepath.Join(listed[0].Folder, file))
				closeStores(t, a)
				a = openAt(t, dir, 0)
			}
		})
	}
}
