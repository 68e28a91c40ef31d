package large

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The history fills one compaction window. It is due three minutes after the import, because all
// larger windows around it have ended too.
const (
	historyAge     = 30 * 24 * time.Hour
	historyWindow  = 8 * time.Hour
	historyBlocks  = 2
	historyScrapes = historyBlocks * scrapesPerBlock
)

func (r *run) historyDir() string { return filepath.Join(r.Dir, "history") }

func (r *run) historyEnd() time.Time { return r.began.Add(-historyAge).Truncate(historyWindow) }

func (r *run) isHistory(b block) bool { return b.meta.MaxTime <= r.historyEnd().UnixMilli() }

// history returns the scrapes that every series has in the old blocks.
func (r *run) history() (all []load.Sent) {
	const interval = historyWindow / historyScrapes
	first := r.historyEnd().Add(interval/2 - historyWindow)
	for round := range historyScrapes {
		all = append(all, load.Sent{At: first.Add(time.Duration(round) * interval).UnixMilli(), Round: round})
	}
	return all
}

// createHistory writes and imports old blocks with all series.
func (r *run) createHistory(ctx context.Context) error {
	r.historyBegan = time.Now()
	for scrapes := range slices.Chunk(r.history(), scrapesPerBlock) {
		id := ulid.Make()
		_, err := blockdir.Write(filepath.Join(r.historyDir(), id.String()), id, func(dir string) (promtsdb.BlockMeta, error) {
			return r.writeBlock(ctx, dir, scrapes)
		})
		if err != nil {
			return err
		}
	}
	return r.importHistory(ctx, historyBlocks)
}

func (r *run) writeBlock(ctx context.Context, dir string, scrapes []load.Sent) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, largeFileBytes)
	if err != nil {
		return promtsdb.BlockMeta{}, err
	}
	defer w.Close()
	var builder labels.ScratchBuilder
	labelsOf := func(series int) labels.Labels {
		return prompb.TimeSeries{Labels: load.SeriesLabels(series, labelCount)}.ToLabels(&builder, nil)
	}
	pods := slices.SortedFunc(load.From(0, r.cfg.Series/load.Names), func(a, b int) int {
		return labels.Compare(labelsOf(a*load.Names), labelsOf(b*load.Names))
	})
	for i := range r.cfg.Series {
		series := pods[i%len(pods)]*load.Names + i/len(pods)
		chunk := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: scrapes[0].At, MaxTime: scrapes[len(scrapes)-1].At}
		app, err := chunk.Chunk.Appender()
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		for _, s := range scrapes {
			app.Append(0, s.At, value(series, s.Round))
		}
		if err := w.Add(labelsOf(series), []chunks.Meta{chunk}); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(ctx)
}

// repeatImport imports the history again. Even without new blocks, all nodes then have a new listing of the bucket.
func (r *run) repeatImport(ctx context.Context) error { return r.importHistory(ctx, 0) }

// importHistory checks that an import adds the given number of blocks.
func (r *run) importHistory(ctx context.Context, want int) error {
	var out struct {
		Imported int `json:"imported_blocks"`
	}
	if err := r.Fleet.Nodes[0].CLIJSON(ctx, &out, "bucket", "import", "--tenant", tenant, r.historyDir()); err != nil {
		return err
	}
	r.Require(out.Imported == want, "an import of the history adds %d blocks, and should add %d", out.Imported, want)
	return nil
}

// checkHistoryBlocks returns an error unless each unmarked block of the history has the given number
// of samples. Two nodes may run the same job, so the number of blocks is not fixed.
func (r *run) checkHistoryBlocks(samples int) error {
	all, err := blocksUnder(r.bucketDir())
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(b block) bool { return b.marked || !r.isHistory(b) })
	if len(all) == 0 {
		return errors.New("the bucket has no unmarked block of the history")
	}
	for _, b := range all {
		if got := b.meta.Stats.NumSamples; got != uint64(samples) {
			return fmt.Errorf("block %s of the history has %d samples, want %d", b.meta.ULID, got, samples)
		}
	}
	return nil
}

func (r *run) readImportedHistory(ctx context.Context) error {
	if err := r.checkHistoryBlocks(r.cfg.Series * scrapesPerBlock); err != nil {
		return err
	}
	if err := r.readHistory(ctx); err != nil {
		return err
	}
	return r.setDeletionDelay(ctx, "0s") // imported blocks are compacted only after it
}

func (r *run) setDeletionDelay(ctx context.Context, delay string) error {
	_, err := r.Fleet.Nodes[0].CLI(ctx, "settings", "set", "deletion_delay="+delay)
	return err
}

// awaitBucketCompaction waits until the nodes have replaced the imported blocks, and deletes these.
func (r *run) awaitBucketCompaction(ctx context.Context) error {
	if err := r.await(ctx, func() error { return r.checkHistoryBlocks(r.cfg.Series * historyScrapes) }); err != nil {
		return err
	}
	if err := r.setDeletionDelay(ctx, "24h"); err != nil { // a later step undoes a deletion
		return err
	}
	return r.removeMarkedBlocks(ctx, r.repeatImport)
}

// readCompactedHistory also checks the writes since the import, during which no fault was injected.
func (r *run) readCompactedHistory(ctx context.Context) error {
	err := r.readHistory(ctx)
	answers := r.load.Answers().Which(func(a *load.Answer) bool { return a.Ended.After(r.historyBegan) })
	refused := answers.Refused()
	r.Require(len(answers) > 0 && len(refused) == 0, "requests refused while the history was imported, compacted and read: %d of %d", len(refused), len(answers))
	if len(refused) > 0 {
		r.Say("first refusal, by %s: %d %s", refused[0].Target, refused[0].Status, refused[0].Says)
	}
	return err
}

// readHistory counts all samples, with a share of the metrics on each node, and compares one metric's
// values. Each node must fetch its share, so cached copies of deleted blocks cannot pass the check.
func (r *run) readHistory(ctx context.Context) error {
	for i, n := range r.Fleet.Nodes {
		before, err := fetchedBytes(ctx, n)
		if err != nil {
			return err
		}
		var samples int64
		for metric := i; metric < load.Names; metric += len(r.Fleet.Nodes) {
			got, err := r.countHistory(ctx, n, metric)
			if err != nil {
				return err
			}
			samples += got
		}
		after, err := fetchedBytes(ctx, n)
		if err != nil {
			return err
		}
		const bytesPerValue = 7 // a lower bound, because the values are incompressible
		r.Require(after-before >= samples*bytesPerValue, "%s counted %d samples of the history in %d KiB from the bucket", n.Name, samples, (after-before)>>10)
	}
	want := expectation{requests: slices.Repeat([][]load.Sent{r.history()}, len(r.load.Templates))}
	return want.check("the history", keptMetric, r.historyChunks(ctx, keptMetric))
}

// countHistory returns the number of a metric's old samples, and an error if it is wrong.
func (r *run) countHistory(ctx context.Context, n *fleet.Node, metric int) (int64, error) {
	want := int64(r.cfg.Series / load.Names * historyScrapes)
	if metric == erasedMetric && r.erasedUntil != 0 {
		want = 0
	}
	got, err := r.sum(ctx, n, "sum(count_over_time("+historyOf(metric)+"))", r.historyEnd())
	if err == nil && got != want {
		err = fmt.Errorf("%s counts %d old samples of %s, want %d", n.Name, got, load.Name(metric), want)
	}
	return got, err
}

func historyOf(metric int) string {
	return fmt.Sprintf("%s[%s]", load.Name(metric), model.Duration(historyWindow))
}

func (r *run) historyChunks(ctx context.Context, metric int) chunkSource {
	return func(each chunkFunc) error {
		url := r.Fleet.Nodes[0].QueryURL(historyOf(metric), r.historyEnd())
		a, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, url, map[string]string{"THANOS-TENANT": tenant}, nil)
		if err != nil {
			return err
		}
		if a.Status != http.StatusOK {
			return fmt.Errorf("query %s: %d %s", historyOf(metric), a.Status, a.Body)
		}
		results, err := fleet.Results(a.Body)
		if err != nil {
			return err
		}
		for _, result := range results {
			series, err := load.Number(result.Metric[model.MetricNameLabel], result.Metric["pod"])
			if err != nil {
				return err
			}
			var samples []load.Sample
			for at, v := range result.Values {
				samples = append(samples, load.Sample{At: at, Value: v})
			}
			if err := each(series, samples); err != nil {
				return err
			}
		}
		return nil
	}
}

// fetchedBytes returns the bytes that a node's queries have received from the bucket.
func fetchedBytes(ctx context.Context, n *fleet.Node) (bytes int64, err error) {
	err = n.Metrics(ctx, func(name string, v float64) {
		if name == "muster_bucket_read_bytes_total" {
			bytes = int64(v)
		}
	})
	return bytes, err
}
