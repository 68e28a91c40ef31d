package shiptest

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb"
)

const (
	// Hour is an hour in milliseconds.
	Hour = int64(3600 * 1000)
	// Samples is the number of samples of each series in a two-hour block.
	Samples = 240
)

// WriteBlock writes a real two-hour TSDB block that starts at mint into dir. The chunk segments are
// small, so that the block has several chunk files.
func WriteBlock(tb testing.TB, dir string, mint int64, series int) ulid.ULID {
	tb.Helper()
	all := make([]labels.Labels, series)
	for i := range all {
		all[i] = labels.FromStrings("__name__", "up", "instance", fmt.Sprintf("%s-%d", strings.Repeat("x", 64), i))
	}
	return WriteSeries(tb, dir, mint, all, func(i, j int) float64 { return float64(i * j) })
}

// WriteSeries writes a block with the given series. The value callback returns the j-th sample of
// the i-th series.
func WriteSeries(tb testing.TB, dir string, mint int64, all []labels.Labels, value func(i, j int) float64) ulid.ULID {
	tb.Helper()
	opts := promtsdb.DefaultHeadOptions()
	opts.ChunkDirRoot, opts.ChunkRange = tb.TempDir(), 2*Hour
	head, err := promtsdb.NewHead(nil, nil, nil, nil, opts, nil)
	Must(tb, err)
	defer func() { Must(tb, head.Close()) }()
	app := head.AppenderV2(tb.Context())
	for i, lset := range all {
		for j := range Samples {
			_, err := app.Append(0, lset, 0, mint+int64(j)*30_000, value(i, j), nil, nil, storage.AppendV2Options{})
			Must(tb, err)
		}
	}
	Must(tb, app.Commit())
	c, err := promtsdb.NewLeveledCompactorWithOptions(tb.Context(), nil, nil, []int64{2 * Hour}, nil,
		promtsdb.LeveledCompactorOptions{MaxBlockChunkSegmentSize: 16 << 10, EnableOverlappingCompaction: true})
	Must(tb, err)
	ids, err := c.Write(dir, head, mint, mint+2*Hour, nil)
	Must(tb, err)
	if len(ids) != 1 {
		tb.Fatalf("wrote %d blocks", len(ids))
	}
	return ids[0]
}

// Must ends the test if err is not nil.
func Must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// ExternalLabels returns the external labels of a tenant of the cluster "c1".
func ExternalLabels(tenant string) labels.Labels {
	return labels.FromStrings("tenant_id", tenant, "receive_replica", "c1")
}

// BlocksOf returns the complete blocks in a filesystem bucket.
func BlocksOf(tb testing.TB, root string) (ids []ulid.ULID) {
	tb.Helper()
	blocks, _ := tsdb.BlocksIn(root) // the error is about blocks without meta.json
	for _, b := range blocks {
		ids = append(ids, b.ULID)
	}
	return ids
}

// OnlyBlock returns the directory of the bucket's only block.
func OnlyBlock(tb testing.TB, root string) string {
	tb.Helper()
	ids := BlocksOf(tb, root)
	if len(ids) != 1 {
		tb.Fatalf("the bucket has %d blocks", len(ids))
	}
	return filepath.Join(root, ids[0].String())
}

// SamplesIn returns the number of samples in all complete blocks of a filesystem bucket.
func SamplesIn(tb testing.TB, root string) (n int) {
	tb.Helper()
	for _, id := range BlocksOf(tb, root) {
		n += ReadableSamples(tb, root, id)
	}
	return n
}

// ReadableSamples opens a block in the bucket and returns its number of samples.
func ReadableSamples(tb testing.TB, root string, id ulid.ULID) int {
	tb.Helper()
	block, err := promtsdb.OpenBlock(nil, filepath.Join(root, id.String()), nil, nil)
	Must(tb, err)
	defer func() { Must(tb, block.Close()) }()
	q, err := promtsdb.NewBlockQuerier(block, block.MinTime(), block.MaxTime())
	Must(tb, err)
	defer func() { Must(tb, q.Close()) }()
	n := 0
	set := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "up"))
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != 0 {
			n++
		}
		Must(tb, it.Err())
	}
	Must(tb, set.Err())
	return n
}
