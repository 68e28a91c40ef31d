package bucketmodel

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// importRun is a successful import.
type importRun struct {
	Number  uint64 `json:"import"`
	samples sampleSet
}

// addBlock writes a block into dir, and returns the block's directory.
func (w *world) addBlock(dir string, samples []sample) string {
	id := ulid.Make()
	dir = filepath.Join(dir, id.String())
	_, err := blockdir.Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) { return writeBlock(dir, samples) })
	require.NoError(w.t, err)
	return dir
}

// importDir imports the blocks in dir, which have the given samples, and reports whether that has uploaded a block.
func (w *world) importDir(dir string, samples []sample) bool {
	out, err := w.command("bucket", "import", "-t", tenant, "--no-wait", dir)
	if err != nil {
		return false
	}
	run := importRun{samples: sampleSet{}}
	run.samples.add(samples)
	require.NoError(w.t, json.Unmarshal(out, &run))
	w.imports = append(w.imports, run)
	w.observe(imported, w.isVisible(run))
	return run.Number != 0
}

func (w *world) importBlocks() {
	dir := w.newDir()
	var all []sample
	for range 1 + w.random.IntN(3) {
		samples := w.newSamples()
		all = append(all, samples...)
		w.addBlock(dir, samples)
	}
	w.importDir(dir, all)
}

// twinOf returns as many samples at the same times, in other series.
func twinOf(samples []sample) []sample {
	twin := sampleSet{}
	for _, s := range samples {
		next := (slices.Index(metrics, s.metric) + 1) % len(metrics)
		twin[sample{metrics[next], s.atMs}] = true
	}
	return twin.sorted()
}

// loseTwins imports two different blocks of equal size and time, removes both from the bucket, and imports the first
// again. The blocks may lack a fingerprint, or else the first may return under another ID.
func (w *world) loseTwins() {
	to := w.primary.bucket
	first := w.newSamples()
	second := twinOf(first)
	dir := w.newDir()
	firstDir := w.addBlock(dir, first)
	w.addBlock(dir, second)
	omitsContent := w.oneIn(3)
	before := to.blocks(to.has)
	to.omitsContent.Store(omitsContent)
	uploaded := w.importDir(dir, slices.Concat(first, second))
	to.omitsContent.Store(false)
	if !uploaded {
		return
	}
	var repeated ulid.ULID
	for _, b := range to.blocks(to.has) {
		isFirst := slices.Equal(b.samples, first)
		if slices.Contains(before, b) || (!isFirst && !slices.Equal(b.samples, second)) {
			continue
		}
		w.removeBlock(to, b)
		w.vanished[len(w.vanished)-1].imported = true
		if isFirst {
			repeated = b.id
		}
	}
	w.list()
	isLost := func() bool { return slices.Contains(lossesOf(w.primary.Bucket.Catalogue.Latest()), repeated) }
	wasLost := isLost()
	if !omitsContent && w.oneIn(2) {
		firstDir = w.addBlock(w.newDir(), first)
	}
	if w.importDir(firstDir, first) {
		w.list()
		w.observe(importedAgain, wasLost && !isLost())
	}
}

func (w *world) isVisible(run importRun) bool {
	return w.queryAll(w.primary).samples[run.samples.sorted()[0]]
}

func (w *world) undoImport() {
	if len(w.imports) == 0 {
		w.importBlocks()
	}
	if len(w.imports) == 0 {
		return
	}
	chosen := pick(w, w.imports...)
	wasVisible := w.isVisible(chosen)
	if _, err := w.command("bucket", "undo-import", "-t", tenant, fmt.Sprint(chosen.Number)); err != nil {
		return
	}
	for _, run := range w.imports {
		if run.Number == chosen.Number { // each bucket and each restored control state may use the number
			w.removals = append(w.removals, func(s sample) bool { return run.samples[s] })
		}
	}
	w.observe(undone, wasVisible && !w.isVisible(chosen))
}
