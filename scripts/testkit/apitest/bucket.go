package apitest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const deletionMark = "deletion-mark.json"

// ListBlocks returns the blocks with a valid meta.json in a FILESYSTEM bucket, without their series. It
// does not read the known blocks again.
func ListBlocks(bucket string, known ...Block) (blocks []Block, _ error) {
	entries, err := os.ReadDir(bucket)
	for _, e := range entries {
		dir := filepath.Join(bucket, e.Name())
		if i := slices.IndexFunc(known, func(b Block) bool { return b.dir == dir }); i >= 0 {
			blocks = append(blocks, known[i])
		} else if m := (blockMeta{}); readJSON(filepath.Join(dir, blockdir.MetaName), &m) {
			blocks = append(blocks, Block{
				ID: m.ULID, Sources: m.Compaction.Sources, External: labels.FromMap(m.Thanos.Labels),
				Downsampled: m.Thanos.Downsample.Resolution > 0, MinTime: m.MinTime, MaxTime: m.MaxTime, dir: dir,
			})
		}
	}
	return blocks, err
}

func readJSON(path string, into any) bool {
	text, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(text, into) == nil
}

// Mark writes the block's deletion mark into a FILESYSTEM bucket.
func (b Block) Mark(bucket string, at time.Time) error {
	return os.WriteFile(filepath.Join(bucket, b.ID.String(), deletionMark), fmt.Appendf(nil, `{"id":%q,"version":1,"deletion_time":%d}`, b.ID, at.Unix()), 0o600)
}

// IsMarkedFor reports whether a block from ListBlocks has a deletion mark of at least the given age.
func (b Block) IsMarkedFor(age time.Duration) bool {
	var mark struct {
		Time int64 `json:"deletion_time"`
	}
	return readJSON(filepath.Join(b.dir, deletionMark), &mark) && time.Since(time.Unix(mark.Time, 0)) >= age
}

// Deduplicate separates the blocks whose sources are all in another block with the same external labels
// and resolution. Of two equal blocks, it keeps the lower ID.
func Deduplicate(blocks []Block) (kept, superseded []Block) {
	for _, b := range slices.SortedFunc(slices.Values(blocks), func(a, b Block) int { return cmp.Or(len(b.Sources)-len(a.Sources), a.ID.Compare(b.ID)) }) {
		if slices.ContainsFunc(kept, func(k Block) bool {
			return k.Downsampled == b.Downsampled && labels.Equal(k.External, b.External) &&
				!slices.ContainsFunc(b.Sources, func(s ulid.ULID) bool { return !slices.Contains(k.Sources, s) })
		}) {
			superseded = append(superseded, b)
		} else {
			kept = append(kept, b)
		}
	}
	return kept, superseded
}

// Sync replaces the gateway's blocks with the blocks of a FILESYSTEM bucket, from which requests then read. It
// applies Thanos' filters in their order, so a block that cannot be loaded still supersedes its sources.
// After an error, the gateway keeps its blocks.
func (g *Gateway) Sync(bucket string) error {
	blocks, err := ListBlocks(bucket, g.Blocks()...)
	if err != nil {
		return err
	}
	flags := g.currentFlags()
	blocks, _ = Deduplicate(slices.DeleteFunc(blocks, func(b Block) bool { return flags.excludes(b) || b.IsMarkedFor(cmp.Or(flags.MarkDelay, 24*time.Hour)) }))
	for i, b := range blocks {
		if b.names == nil {
			blocks[i].names = labelNames(b.dir)
		}
	}
	g.SetBlocks(slices.DeleteFunc(blocks, func(b Block) bool { return b.names == nil })...)
	return nil
}

// labelNames returns the label names in a block's index, or nil if the index cannot be read.
func labelNames(dir string) []string {
	r, err := index.NewFileReader(filepath.Join(dir, blockdir.IndexName), index.DecodePostingsRaw)
	if err != nil {
		return nil
	}
	defer r.Close()
	names, _ := r.LabelNames(context.Background())
	for i := range names {
		names[i] = strings.Clone(names[i])
	}
	return names
}
