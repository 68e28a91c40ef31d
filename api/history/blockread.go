package history

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/reader"
)

// blockRead is the source of a request for one block in the bucket. Its results have the labels in the block.
type blockRead struct {
	cache *reader.Cache
	query reader.Query
}

func (b *blockRead) matching(ms []*labels.Matcher) reader.Query {
	q := b.query
	q.Matchers = ms
	return q
}

func (b *blockRead) series(ctx context.Context, ms []*labels.Matcher, skipChunks bool, visit func(labels.Labels, []Chunk) error) error {
	return b.cache.Series(ctx, b.matching(ms), skipChunks, func(ls labels.Labels, metas []chunks.Meta) error {
		all := make([]Chunk, len(metas))
		for i, m := range metas {
			all[i] = Chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), m.Chunk.Bytes()}
		}
		return visit(ls, all)
	})
}

// labels adds the values of a label to a set, or the label names if name is "".
func (b *blockRead) labels(ctx context.Context, ms []*labels.Matcher, name string, to *stringSet) error {
	return b.cache.Labels(ctx, b.matching(ms), name, func(one string) error { return abortOn(to.add(one)) })
}

// list is like labels, but returns the strings. They are charged only until then.
func (b *blockRead) list(ctx context.Context, ms []*labels.Matcher, name string) ([]string, error) {
	var charged int64
	defer func() { _ = b.query.Charge(-charged) }()
	found := &stringSet{all: map[string]bool{}, charge: func(bytes int64) error {
		err := b.query.Charge(bytes)
		if err == nil {
			charged += bytes
		}
		return err
	}}
	err := b.labels(ctx, ms, name, found)
	return slices.Collect(maps.Keys(found.all)), err
}
