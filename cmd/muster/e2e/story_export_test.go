package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/cli/export"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

var staleMarker = math.Float64frombits(value.StaleNaN)

// sampleTexts describes each sample of a set. Equal samples have equal texts, and histograms and floats share a stale marker.
func sampleTexts(t *testing.T, set storage.SeriesSet) (all []string) {
	for set.Next() {
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			var number float64
			var text string
			if kind == chunkenc.ValFloat {
				_, number = it.At()
				text = fmt.Sprint(number)
			} else {
				_, h := it.AtFloatHistogram(nil)
				number, text = h.Sum, fmt.Sprint(h.Schema, h)
			}
			if value.IsStaleNaN(number) {
				text = "stale"
			}
			all = append(all, fmt.Sprint(set.At().Labels(), " ", it.AtT(), " ", text))
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return all
}

// samplesInBlocks returns the sorted texts of all samples in a directory's blocks, including any duplicates.
func samplesInBlocks(t *testing.T, dir string) (all []string) {
	blocks, _ := filepath.Glob(filepath.Join(dir, "0*"))
	for _, path := range blocks {
		block, err := blockdir.Open(path)
		require.NoError(t, err)
		all = append(all, sampleTexts(t, storage.NewSeriesSetFromChunkSeriesSet(block.AllSeries(t.Context())))...)
		require.NoError(t, block.Close())
	}
	slices.Sort(all)
	return all
}

// writeHistogram writes a native histogram with n observations to tenant a, and returns its result of sampleTexts.
func (b *bed) writeHistogram(series labels.Labels, at int64, n uint64) string {
	h := &histogram.Histogram{Schema: 3, Count: n, Sum: 1.5 * float64(n), PositiveSpans: []histogram.Span{{Offset: 2, Length: 1}}, PositiveBuckets: []int64{int64(n)}}
	request := prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{Labels: prompb.FromLabels(series, nil), Histograms: []prompb.Histogram{prompb.FromIntHistogram(at, h)}}}}
	raw, err := request.Marshal()
	require.NoError(b.t, err)
	status, text := b.post(0, "a", snappy.Encode(nil, raw))
	require.Equal(b.t, 2, status/100, text)
	return fmt.Sprint(series, " ", at, " ", fmt.Sprint(h.Schema, h.ToFloat(nil)))
}

// writeForExport writes 20 hours of floats, native histograms and stale markers to tenant a, and returns their sorted texts.
func (b *bed) writeForExport() (want []string) {
	for n := range int64(40) {
		at := time.Now().Add(time.Duration(n-39) * 30 * time.Minute).UnixMilli()
		samples := slices.Concat(batch("large", 30, at), batch("läßt", 3, at), []sample{{labels.FromStrings("Upper", "x", "__name__", "z"), at, float64(n)}})
		if n%10 == 9 {
			samples[0].v = staleMarker
		}
		b.write(0, "a", samples...)
		for _, s := range samples {
			want = append(want, fmt.Sprint(s.labels, " ", s.t, " ", strings.Replace(fmt.Sprint(s.v), "NaN", "stale", 1)))
		}
		want = append(want, b.writeHistogram(labels.FromStrings("__name__", "latency"), at, uint64(n+1)))
	}
	slices.Sort(want)
	return want
}

// cancelingWriter cancels a command once it reports a finished block.
type cancelingWriter struct{ cancel func() }

func (w cancelingWriter) Write(text []byte) (int, error) {
	if strings.HasPrefix(string(text), "exported") {
		w.cancel()
	}
	return len(text), nil
}

func TestAnExportSplitsItsReadsResumesAndHasEverySampleOnce(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		want := b.writeForExport()
		old := blocksOfAges(t, []string{"imported"}, 400)
		b.cli(0, "bucket", "import", "-t", "a", old)
		want = slices.Sorted(slices.Values(append(want, samplesInBlocks(t, old)...)))
		b.cli(0, "settings", "set", "query_samples=50", "tenant_auth=token")
		dir := filepath.Join(t.TempDir(), "export")
		token := b.save("a.token", b.newTenantToken("a", "--access", "read"))
		args := []string{"tenant", "export", "a", dir, "--server", "http://" + b.nodes[1].cfg.Write, "--token-file", token}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.NotZero(t, cli.Run(ctx, append([]string{"muster"}, args...), cancelingWriter{cancel}, cancelingWriter{cancel}))
		var got export.Result
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, append(args, "-o", "json")...)), &got))
		require.Equal(t, 1, got.EarlierBlocks)
		require.Equal(t, want, samplesInBlocks(t, dir))
		require.NotContains(t, b.cli(0, "tenant", "metrics", "a", "-o", "json"), "last_query", "an export is no use")

		b.cli(0, "settings", "set", "tenant_auth=header", "query_samples=100000")
		ahead := sample{labels.FromStrings("__name__", "ahead"), time.Now().Add(5 * time.Minute).UnixMilli(), 1}
		b.write(0, "a", ahead)
		b.cli(0, "tenant", "export", "a", dir)
		require.Equal(t, slices.Sorted(slices.Values(append(want, fmt.Sprint(ahead.labels, " ", ahead.t, " 1")))), samplesInBlocks(t, dir))

		_, msg, code := b.try(0, "tenant", "export", "a", dir, "--match", "z")
		require.Equal(t, exitUsage, code, msg)
		part := t.TempDir()
		b.cli(0, "tenant", "export", "a", part, "--match", "z", "--match", `{Upper="x",job!="a,b"}`, "--start", "now-170m", "--end", "now-20m")
		require.Len(t, samplesInBlocks(t, part), 5)
	})
}

func TestAnExportFailsOnIncompleteTimesUnlessItSkipsThem(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"m"}, 30, 90))
		lost := b.newBlock(func() { b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"m"}, 60)) })
		lostAt, away, dir := time.Now().Add(-60*oneDay), filepath.Join(t.TempDir(), "away"), t.TempDir()
		require.NoError(t, os.Rename(lost, away))
		b.awaitListing()
		_, msg, code := b.try(0, "tenant", "export", "a", dir)
		require.Equal(t, exitFailed, code)
		require.Contains(t, msg, "--skip-incomplete")

		var got export.Result
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "tenant", "export", "a", dir, "--skip-incomplete", "-o", "json")), &got))
		require.Len(t, got.Skipped, 1)
		require.WithinRange(t, lostAt, got.Skipped[0].Start, got.Skipped[0].End.Add(time.Minute))
		require.Len(t, samplesInBlocks(t, dir), 2)

		require.NoError(t, os.Rename(away, lost))
		b.awaitListing()
		b.cli(0, "tenant", "export", "a", dir)
		require.Len(t, samplesInBlocks(t, dir), 3)

		b.cli(0, "settings", "set", "history=off")
		_, msg, _ = b.try(0, "tenant", "export", "a", t.TempDir())
		require.Contains(t, msg, "the cluster does not read it")
	})
}
