package life

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cmd/muster/cli/export"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// exportInterval is the mean interval between exports.
const exportInterval = 90 * time.Minute

// exportWatch repeats the export of one tenant into one directory.
type exportWatch struct {
	*tenant
	dir     string
	samples uint64 // in the directory after the last export
	checked int    // number of exports that were compared with the ledger
}

// exportContinuously exports a tenant through random nodes at random times, and sometimes removes a block first. The
// returned function ends that, and may be called repeatedly.
func (c *cluster) exportContinuously(t *tenant, random *rand.Rand) (_ *exportWatch, stop func()) {
	w := &exportWatch{tenant: t, dir: filepath.Join(c.Dir, "export")}
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(random.Int64N(int64(2 * exportInterval)))):
			}
			up := c.running()
			if len(up) == 0 {
				continue
			}
			if blocks := w.blocks(); len(blocks) > 0 && random.IntN(6) == 0 {
				w.samples = 0
				if err := os.RemoveAll(blocks[random.IntN(len(blocks))]); err != nil {
					c.fail("%v", err)
				}
			}
			_ = w.repeat(ctx, up[random.IntN(len(up))], random.IntN(3) > 0) // faults make exports fail
		}
	})
	return w, func() {
		cancel()
		running.Wait()
	}
}

func (w *exportWatch) blocks() []string {
	blocks, _ := filepath.Glob(filepath.Join(w.dir, "0*"))
	return blocks
}

// repeat runs the export. If that succeeds, the directory must have every sample that was acknowledged before, except
// in the skipped ranges.
func (w *exportWatch) repeat(ctx context.Context, n *node, skipIncomplete bool) error {
	c := w.cluster
	want := expectation{from: math.MinInt64, to: math.MaxInt64, ackedBefore: time.Now().UnixMilli(), complete: true, imported: c.readsBucket(n)}
	out, err := c.tryUntil(ctx, n, "tenant", "export", w.name, w.dir, "-o", "json", "--skip-incomplete="+strconv.FormatBool(skipIncomplete))
	if err != nil {
		return err
	}
	if want.imported = want.imported && c.readsBucket(n); !want.imported { // The node may have restarted.
		want.from = w.horizon()
	}
	if err := w.check(out, want); err != nil && w.isLive() {
		c.fail("a repeated export from %s differs from the ledger: %v; result: %s", n, err, out)
	}
	w.checked++
	return nil
}

func (w *exportWatch) check(output string, want expectation) error {
	var got export.Result
	if err := json.Unmarshal([]byte(output), &got); err != nil {
		return err
	}
	want.skipped = func(at int64) bool {
		return slices.ContainsFunc(got.Skipped, func(s export.Skipped) bool { return s.Start.UnixMilli() <= at && at < s.End.UnixMilli() })
	}
	samples, stored, err := w.collectDirectory()
	switch {
	case err != nil:
		return err
	case stored != got.Samples:
		return fmt.Errorf("it reports %d samples, but the blocks have %d", got.Samples, stored)
	case stored < w.samples:
		return fmt.Errorf("it has removed %d samples", w.samples-stored)
	}
	w.samples = stored
	_, err = w.compare(samples, want)
	return err
}

// collectDirectory returns the ledger's samples in the directory, and the number of all samples. It leaves out wrong
// values, which a skipped range may have.
func (w *exportWatch) collectDirectory() (samples found, stored uint64, _ error) {
	samples = found{}
	collect := func(s storage.Series) error {
		id, _ := strconv.Atoi(s.Labels().Get("id"))
		it := s.Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			stored++
			p := point{id, it.AtT()}
			switch {
			case s.Labels().Get("__name__") != "m":
			case samples[p] != 0:
				return fmt.Errorf("series %d has a duplicate sample at %s", id, age(time.UnixMilli(p.at)))
			case w.checkSample(id, kind, it) == nil:
				samples[p] = anyHolder
			}
		}
		return it.Err()
	}
	for _, dir := range w.blocks() {
		if err := eachSeriesIn(dir, collect); err != nil {
			return nil, 0, err
		}
	}
	return samples, stored, nil
}

func eachSeriesIn(dir string, visit func(storage.Series) error) error {
	block, err := blockdir.Open(dir)
	if err != nil {
		return err
	}
	defer block.Close()
	all := storage.NewSeriesSetFromChunkSeriesSet(block.AllSeries(context.Background()))
	for all.Next() {
		if err := visit(all.At()); err != nil {
			return err
		}
	}
	return all.Err()
}

// finish exports once more after all faults have ended.
func (w *exportWatch) finish(n *node) {
	c := w.cluster
	c.await("the last export succeeds", time.Hour, func() error { return w.repeat(c.t.Context(), n, true) })
	c.stopIfFailed()
	c.t.Logf("seed %d: %d exports were compared with the ledger; the last has %d samples", *seedFlag, w.checked, w.samples)
	if w.checked < *daysFlag*int(day/exportInterval)/4 {
		c.fail("only %d exports have succeeded", w.checked)
	}
}
