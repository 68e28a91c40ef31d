package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// hourToImport writes a block with a sample a minute in the series old{site} of each sorted site, and returns its directory.
func hourToImport(t *testing.T, start time.Time, value float64, sites ...string) string {
	var times []int64
	for minute := range 60 {
		times = append(times, start.Add(time.Duration(minute)*time.Minute).UnixMilli())
	}
	id := ulid.Make()
	dir := filepath.Join(t.TempDir(), id.String())
	_, err := blockdir.Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 1<<20)
		require.NoError(t, err)
		defer w.Close()
		for _, site := range sites {
			s := apitest.FloatSeries(labels.FromStrings("__name__", "old", "site", site), func(int64) float64 { return value }, times...)
			require.NoError(t, w.Add(s.Labels, []chunks.Meta{s.Chunk}))
		}
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	return dir
}

func hourTwoMonthsAgo() time.Time { return time.Now().Add(-twoMonths).Truncate(2 * time.Hour) }

// importAsBlock imports a block, and returns its directory in the bucket.
func (b *historyBed) importAsBlock(dir string) string {
	time.Sleep(time.Second)
	return b.newBlock(func() { b.importWith(nil, dir) })
}

// loseBlocks removes blocks from the bucket, and waits for the report.
func (b *historyBed) loseBlocks(blocks ...string) {
	for _, block := range blocks {
		require.NoError(b.t, os.RemoveAll(block))
	}
	b.awaitListing()
}

// omitFingerprint gives a block the meta.json of an import by release 0.8.0, or of a Thanos Compactor.
func (b *historyBed) omitFingerprint(block string) {
	file := filepath.Join(block, "meta.json")
	text, err := os.ReadFile(file)
	require.NoError(b.t, err)
	require.NoError(b.t, os.WriteFile(file, bytes.Replace(text, []byte(`"muster_content"`), []byte(`"unknown"`), 1), 0o600))
	later := time.Now().Add(time.Second)
	require.NoError(b.t, os.Chtimes(file, later, later))
	b.awaitListing()
}

// onlyBlock waits until compactions and sweeps have left one block, and returns its directory.
func (b *historyBed) onlyBlock() string {
	b.cli(0, "settings", "set", "deletion_delay=0s")
	b.await("one block is left", func() bool { return len(bucketMetas(b.t, b.bucket)) == 1 })
	b.awaitListing()
	return filepath.Join(b.bucket, bucketMetas(b.t, b.bucket)[0].ULID.String())
}

func TestAnImportEndsOnlyTheLossOfItsOwnSamples(t *testing.T) {
	for name, fingerprints := range map[string]bool{"with fingerprints": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				start := hourTwoMonthsAgo()
				east, west := hourToImport(t, start, 1, "east"), hourToImport(t, start, 1, "west")
				lostEast, lostWest := b.importAsBlock(east), b.importAsBlock(west)
				if !fingerprints {
					b.omitFingerprint(lostEast)
					b.omitFingerprint(lostWest)
				}
				b.loseBlocks(lostEast, lostWest)
				require.Contains(t, b.importWith(nil, east), "muster bucket withdraw-loss "+filepath.Base(lostWest))
				b.awaitListing()
				require.Equal(t, "60 with a warning", b.result(0))
				require.NotContains(t, b.cli(0, "bucket", "losses"), filepath.Base(lostEast))

				b.importWith(nil, hourToImport(t, start, 1, "north"))
				require.Equal(t, "120 with a warning", b.result(0))
				require.NotContains(t, b.importWith(nil, west), "missing blocks")
				require.Equal(t, "180 complete", b.result(0))
			})
		})
	}
}

func TestAnotherBlockEndsOneLossIfItHasTheSameValues(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.loseBlocks(b.importAsBlock(hourToImport(t, start, 1, "east")), b.importAsBlock(hourToImport(t, start, 1, "east")))
		otherValues := b.importWith(nil, hourToImport(t, start, 2, "east"))
		b.undoImport(otherValues)
		b.importWith(nil, hourToImport(t, start, 1, "east"))
		b.awaitListing()
		require.Equal(t, "60 with a warning", b.result(0))
		b.importWith(nil, hourToImport(t, start, 1, "east"))
		require.Equal(t, "60 complete", b.result(0))
	})
}

func TestTheLossOfACompactedBlockEndsWithTheImportOfAllItsSources(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		east, west := hourToImport(t, start, 1, "both", "east"), hourToImport(t, start, 1, "both", "west")
		b.importAsBlock(east)
		b.importAsBlock(west)
		merged := b.onlyBlock()
		b.omitFingerprint(merged)
		b.loseBlocks(merged)
		b.importAsBlock(east)
		b.importAsBlock(hourToImport(t, start, 1, "north"))
		require.Equal(t, "180 with a warning", b.result(0))
		b.onlyBlock()
		b.importWith(nil, west)
		require.Equal(t, "240 complete", b.result(0))
	})
}

func TestTheFingerprintOfAnImportOutlastsACompaction(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		b.importAsBlock(hourToImport(t, start, 1, "east"))
		b.importAsBlock(hourToImport(t, start, 1, "west"))
		b.loseBlocks(b.onlyBlock())
		b.importWith(nil, hourToImport(t, start, 1, "east", "west"))
		require.Equal(t, "120 complete", b.result(0))
	})
}

func TestARepeatedImportReplacesADamagedBlock(t *testing.T) {
	for _, file := range []string{"index", "meta.json"} {
		for name, compacted := range map[string]bool{file: false, file + " after a compaction": true} {
			t.Run(name, func(t *testing.T) {
				withHistory(t, 1, func(t *testing.T, b *historyBed) {
					start := hourTwoMonthsAgo()
					east, west := hourToImport(t, start, 1, "east"), hourToImport(t, start, 1, "west")
					b.importAsBlock(east)
					block := b.importAsBlock(west)
					if compacted {
						block = b.onlyBlock()
					}
					require.NoError(t, os.Remove(filepath.Join(block, file)))
					require.NotContains(t, b.importWith(nil, east), "can be queried")
					require.Contains(t, b.importWith(nil, west), "1 new")
					require.Equal(t, "120 complete", b.result(0))
					require.NotContains(t, b.cli(0, "bucket", "losses"), filepath.Base(block))
				})
			})
		}
	}
}

func TestARepeatedImportEndsALossWithoutSamplesOnlyIfTheTenantHasDeletedThem(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		filtered, changed := hourToImport(t, start, 1, "a", "b"), hourToImport(t, start, 1, "c", "d")
		b.loseBlocks(b.importAsBlock(filtered), b.importAsBlock(changed))
		b.cli(0, "series", "delete", "-t", "a", "--now", `{site="a"}`)
		block, err := promtsdb.OpenBlock(nil, changed, nil, nil)
		require.NoError(t, err)
		require.NoError(t, block.Delete(t.Context(), 0, time.Now().UnixMilli(), labels.MustNewMatcher(labels.MatchEqual, "site", "c")))
		require.NoError(t, block.Close())

		b.failToImport(filtered)
		out := b.importWith(nil, changed)
		require.Equal(t, "120 with a warning", b.result(0))
		b.runAdvice(out, "bucket withdraw-loss")
		require.Equal(t, "120 complete", b.result(0))
	})
}
