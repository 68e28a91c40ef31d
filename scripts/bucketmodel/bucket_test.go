package bucketmodel

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// block is the model's record of a block that a node has written to a bucket.
type block struct {
	id      ulid.ULID
	samples []sample
	sources []ulid.ULID
	written time.Time
	// catalogued is when a node that could know of the block first wrote a catalogue to the bucket, or zero.
	catalogued time.Time
}

func (b *block) String() string {
	return fmt.Sprintf("%s (%d samples, %v to %v, %d sources)", b.id, len(b.samples), b.samples[0], b.samples[len(b.samples)-1], len(b.sources))
}

func (b *block) isRewritten() bool { return !slices.Equal(b.sources, []ulid.ULID{b.id}) }

// bucket is an in-memory bucket that records the nodes' blocks, and fails reads on demand. The steps change the
// embedded bucket directly.
type bucket struct {
	*objstore.InMemBucket
	name string
	log  *journal
	// failing is a part of the names of the objects that cannot be read, or nil.
	failing atomic.Pointer[string]
	// omitsContent removes the fingerprint from new blocks, like the imports of release 0.8.0.
	omitsContent atomic.Bool

	mu      sync.Mutex
	written []*block
}

func newBucket(name string, log *journal) *bucket {
	return &bucket{InMemBucket: objstore.NewInMemBucket(), name: name, log: log}
}

// connection is one node's access to a bucket.
type connection struct {
	*bucket
	uploaded sampleSet // see disk; guarded by bucket.mu while the node runs
}

// learn adds the samples that the node could know of from a listing at a time.
func (b connection) learn(listedMs int64) {
	knowable := b.knowableAt(listedMs)
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.Copy(b.uploaded, knowable)
}

// known returns the sorted samples that the node has uploaded or learned of.
func (b connection) known() []sample {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.uploaded.sorted()
}

func (b connection) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	data, err := io.ReadAll(r) // the embedded bucket would wait for a stream with its lock held
	if err != nil {
		return err
	}
	switch {
	case strings.HasPrefix(name, "muster/catalogue/"):
		b.recordCatalogue()
	case path.Base(name) == "meta.json":
		assert.NoError(b.log.t, b.record(data))
		if b.omitsContent.Load() {
			data = bytes.Replace(data, []byte(`"muster_content"`), []byte(`"unknown"`), 1)
		}
	case path.Base(name) == "deletion-mark.json":
		b.log.detail("%s: marked %s", b.name, path.Dir(name))
	}
	return b.InMemBucket.Upload(ctx, name, bytes.NewReader(data))
}

func (b connection) recordCatalogue() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, one := range b.written {
		isNew := one.catalogued.IsZero() && one.written.Before(time.Now())
		if isNew && (b.has(one) || !slices.ContainsFunc(one.samples, func(s sample) bool { return !b.uploaded[s] })) {
			one.catalogued = time.Now()
		}
	}
}

// knowableAt returns the samples of which a listing at a time finds evidence: their block, or a catalogue with it.
func (b *bucket) knowableAt(listedMs int64) sampleSet {
	return b.samples(func(one *block) bool {
		isCatalogued := !one.catalogued.IsZero() && one.catalogued.UnixMilli() < listedMs
		return isCatalogued || (b.has(one) && one.written.UnixMilli() < listedMs)
	})
}

// record adds the block of a meta.json to the model.
func (b connection) record(metaFile []byte) error {
	var meta promtsdb.BlockMeta
	if err := json.Unmarshal(metaFile, &meta); err != nil {
		return err
	}
	objects := b.Objects()
	samples, err := decodeBlock(objects[meta.ULID.String()+"/index"], objects[meta.ULID.String()+"/chunks/000001"])
	if err != nil {
		return err
	}
	added := &block{id: meta.ULID, samples: samples, sources: meta.Compaction.Sources, written: time.Now()}
	b.log.detail("%s: written %v", b.name, added)
	b.mu.Lock()
	defer b.mu.Unlock()
	inputs := 0
	original := sampleSet{}
	for _, other := range b.written {
		if !other.isRewritten() && slices.Contains(added.sources, other.id) {
			inputs++
			original.add(other.samples)
		}
		b.log.observe(uploadedTogether, !added.isRewritten() && !other.isRewritten() && added.id.Time() == other.id.Time())
	}
	b.log.observe(compacted, inputs > 1)
	b.log.observe(erased, len(samples) < len(original))
	b.uploaded.add(samples)
	b.written = append(b.written, added)
	return nil
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	err := b.InMemBucket.Delete(ctx, name)
	if file := path.Base(name); err == nil && (file == "meta.json" || file == "deletion-mark.json") {
		b.log.detail("%s: deleted %s", b.name, name)
		b.log.observe(swept, file == "meta.json")
	}
	return err
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, -1)
}

func (b *bucket) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if part := b.failing.Load(); part != nil && strings.Contains(name, *part) {
		b.log.observe(readFailed, true)
		return nil, errors.New("503 Service Unavailable")
	}
	return b.InMemBucket.GetRange(ctx, name, offset, length)
}

// blocks returns the matching blocks among all that were ever written. The order does not depend on their random IDs.
func (b *bucket) blocks(keep func(*block) bool) []*block {
	b.mu.Lock()
	defer b.mu.Unlock()
	found := slices.DeleteFunc(slices.Clone(b.written), func(one *block) bool { return !keep(one) })
	slices.SortStableFunc(found, func(x, y *block) int {
		return cmp.Or(slices.CompareFunc(x.samples, y.samples, sample.compare), x.written.Compare(y.written))
	})
	return found
}

// samples returns the samples of the matching blocks.
func (b *bucket) samples(keep func(*block) bool) sampleSet {
	all := sampleSet{}
	for _, one := range b.blocks(keep) {
		all.add(one.samples)
	}
	return all
}

func (b *bucket) hasFile(of *block, file string) bool {
	found, _ := b.Exists(context.Background(), path.Join(of.id.String(), file))
	return found
}

func (b *bucket) has(one *block) bool { return b.hasFile(one, "meta.json") }

func (b *bucket) hasUnmarked(one *block) bool {
	return b.has(one) && !b.hasFile(one, "deletion-mark.json")
}

// filesOf returns a block's objects by name.
func (b *bucket) filesOf(one *block) map[string][]byte {
	files := b.Objects()
	maps.DeleteFunc(files, func(name string, _ []byte) bool { return !strings.HasPrefix(name, one.id.String()) })
	return files
}

func (b *bucket) put(files map[string][]byte) {
	for name, data := range files {
		require.NoError(b.log.t, b.InMemBucket.Upload(context.Background(), name, bytes.NewReader(data)))
	}
}

func (b *bucket) remove(files map[string][]byte) {
	for name := range files {
		require.NoError(b.log.t, b.InMemBucket.Delete(context.Background(), name))
	}
}
