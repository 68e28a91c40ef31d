package ship

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// ImportTarget is the tenant for which a client rewrites blocks.
type ImportTarget struct {
	Cluster     string           `json:"cluster"`
	Tenant      string           `json:"tenant"`
	Incarnation uint64           `json:"incarnation"`
	Labels      catalogue.Labels `json:"labels"`
	// ExactNames is true if all members read blocks that record written label names.
	ExactNames bool `json:"exact_names"`
	// LastFinal is Deletions.LastFinal, so that a node refuses a block to which a deletion was not applied.
	LastFinal uint64 `json:"last_final,omitzero"`
	// BlockForms is true if all members read the form of a block's series from its ID.
	BlockForms bool `json:"block_forms,omitzero"`
}

// ImportTargetOf returns a tenant's ImportTarget.
func ImportTargetOf(st *state.State, t *clusterpb.Tenant) ImportTarget {
	return ImportTarget{
		Cluster: st.Cluster().GetId(), Tenant: t.GetId(), Incarnation: t.GetIncarnation(), ExactNames: st.Supports(state.ExactNames),
		Labels:    catalogue.Labels{Tenant: st.Settings().GetTenantLabel(), Replica: st.Settings().GetReplicaLabel()},
		LastFinal: DeletionsOf(t).LastFinal(), BlockForms: st.Supports(state.BlockForms),
	}
}

// Source returns the tenant with its external labels.
func (t ImportTarget) Source() Source {
	return Source{Tenant: t.Tenant, Incarnation: t.Incarnation, Labels: labels.FromStrings(t.Labels.Tenant, t.Tenant, t.Labels.Replica, t.Cluster), ReplicaLabel: t.Labels.Replica}
}

// importHeader is the JSON object that precedes a block's chunk files and index.
type importHeader struct {
	Target     ImportTarget  `json:"target"`
	Key        string        `json:"key"`
	ExactNames bool          `json:"exact_names"` // release 0.5.0's field for the form exported.Marked
	Form       exported.Form `json:"form"`
	Meta       Meta          `json:"meta"`
}

// An import key follows the time in a ULID, and leaves room for catalogue.WithForm.
const importKeyOffset, importKeyBytes = 6, 6

func importKeyOf(id ulid.ULID) string {
	return hex.EncodeToString(id[importKeyOffset:][:importKeyBytes])
}

// maxImportHeaderBytes fits the names of 10,000 chunk files, or 5 TiB.
const maxImportHeaderBytes = 1 << 20

// ErrBadImport indicates that a stream does not come from ImportBlock.Send.
var ErrBadImport = errors.New("invalid block stream")

// Importer uploads the blocks of other systems, which a client has rewritten (ImportBlock).
//
// An imported block's ID consists of the upload time and a key that identifies the original block and the
// target. Records and purges therefore treat the ID like any new ID, and no attempt overwrites another's
// files. A crash before meta.json leaves a partial block, which readers ignore and the Compactor deletes.
// After meta.json, Present finds the key, also among the sources of a compacted block.
type Importer struct {
	uploads Uploads
	confirm func(context.Context, ImportTarget) error
	now     func() time.Time
	turn    semaphore // one upload at a time, because it replaces the record's list of running uploads

	number   uint64 // see For
	filtered []uint64
}

// NewImporter returns an Importer. The callback checks with the leader that a target still exists.
func NewImporter(uploads Uploads, confirm func(context.Context, ImportTarget) error, now func() time.Time) *Importer {
	uploads.Store += importInfix
	return &Importer{uploads: uploads, confirm: confirm, now: now, turn: newSemaphore()}
}

// For returns an Importer for a block of the import with the given number, which may be 0. The client has omitted
// the samples of the deletions in filtered.
func (im *Importer) For(number uint64, filtered []uint64) *Importer {
	one := *im
	one.number, one.filtered = number, filtered
	return &one
}

// Present maps the keys of a tenant's imported blocks to the time range of the block that now has their
// samples. The range is [0, 0] if no intact block has them, the import was undone, or samples were lost to a deletion
// that is not among the tenant's current ones. It may return ErrRelist.
func (im *Importer) Present(ctx context.Context, c *catalogue.Catalogue, tenant string, current ...Deletion) (map[string][2]int64, error) {
	found := map[string][2]int64{}
	known, err := im.uploads.of(ctx, tenant, 0)
	if err != nil || len(known.imported) == 0 {
		return found, err
	}
	for id := range known.imported {
		found[importKeyOf(id)] = [2]int64{}
		if known.areUndone(id) || known.isRestorable(id, current) {
			delete(known.imported, id)
		}
	}
	raw := slices.DeleteFunc(undamaged(c, tenant), func(b catalogue.Block) bool { return b.Resolution > 0 })
	return found, im.eachImported(ctx, raw, c.Labels, func(m catalogue.Meta) {
		for _, id := range m.SourceIDs {
			if known.imported[id] {
				found[importKeyOf(id)] = [2]int64{m.MinTime, m.MaxTime}
			}
		}
	})
}

// FirstImports maps the keys of a tenant's imported blocks to the number of their first import that is not undone, or to 0
// if that has no number.
func (im *Importer) FirstImports(ctx context.Context, tenant string) (map[string]uint64, error) {
	known, err := im.uploads.of(ctx, tenant, 0)
	first := map[string]uint64{}
	for id := range known.imported {
		number, found := first[importKeyOf(id)]
		if !known.areUndone(id) && (!found || known.run[id] < number) {
			first[importKeyOf(id)] = known.run[id]
		}
	}
	return first, err
}

// undamaged returns a copy of a tenant's blocks without the blocks that the catalogue reports as damaged.
func undamaged(c *catalogue.Catalogue, tenant string) []catalogue.Block {
	damaged := map[ulid.ULID]bool{}
	for _, l := range c.LossesOf(tenant) {
		damaged[l.ID] = true
	}
	return slices.DeleteFunc(slices.Clone(c.Of(tenant)), func(b catalogue.Block) bool { return damaged[b.ID] })
}

// Receive uploads the block in a stream from ImportBlock.Send, and returns its ID.
func (im *Importer) Receive(ctx context.Context, tenant string, stream io.Reader) (id ulid.ULID, _ error) {
	var h importHeader
	header := json.NewDecoder(io.LimitReader(stream, maxImportHeaderBytes))
	if err := header.Decode(&h); err != nil {
		return id, fmt.Errorf("%w: %w", ErrBadImport, err)
	}
	if err := im.turn.acquire(ctx); err != nil {
		return id, err
	}
	defer im.turn.release()
	m, err := h.metaFor(tenant, im.now())
	if err != nil {
		return id, err
	}
	ids, src := []ulid.ULID{m.ULID}, h.Target.Source()
	if err := im.confirm(ctx, h.Target); err != nil { // write no record for an unknown tenant
		return id, err
	}
	records := &im.uploads
	if im.number != 0 {
		records = records.tagged(tagRun, im.number)
	}
	if err := records.Note(ctx, src, nil, ids); err != nil {
		return id, err
	}
	if err := im.uploads.noteLosses(ctx, src, im.filtered, ids); err != nil {
		return id, err
	}
	if err := im.confirm(ctx, h.Target); err != nil { // from here on, a purge finds the record
		return id, err
	}
	_, err = upload(ctx, im.uploads.Bucket, filesOfStream(io.MultiReader(header.Buffered(), stream)), m, func(m *Meta) error {
		return im.beforeMeta(ctx, h.Target, m)
	})
	if err != nil {
		return id, err
	}
	if err := verify(ctx, im.uploads.Bucket, m); err != nil {
		return id, err
	}
	if err := records.Note(ctx, src, ids, nil); err != nil {
		return id, err
	}
	return m.ULID, nil
}

func (im *Importer) beforeMeta(ctx context.Context, target ImportTarget, m *Meta) error {
	if err := verifyFiles(ctx, im.uploads.Bucket, *m); err != nil { // also detects a truncated stream
		return err
	}
	if err := im.confirm(ctx, target); err != nil { // a slow upload can outlast the purge
		return err
	}
	if err := im.checkNotUndone(ctx, target.Tenant); err != nil {
		return err
	}
	m.Thanos.UploadTime = im.now().UTC() // the gateways' time to load the block starts now
	return nil
}

// metaFor returns the block's meta.json. Only its times, statistics, hashes and file sizes come from the client.
func (h importHeader) metaFor(tenant string, now time.Time) (Meta, error) {
	key, err := hex.DecodeString(h.Key)
	if err != nil || len(key) != importKeyBytes || h.Target.Tenant != tenant || h.Meta.MinTime >= h.Meta.MaxTime {
		return Meta{}, fmt.Errorf("%w: wrong key, tenant or time range", ErrBadImport)
	}
	id := ulid.MustNew(ulid.Timestamp(now), nil)
	copy(id[importKeyOffset:], key)
	if h.ExactNames {
		h.Form = exported.Marked
	}
	id = catalogue.WithForm(id, h.Form)
	m := Meta{BlockMeta: h.Meta.BlockMeta, Thanos: Thanos{Labels: h.Target.Source().labelsFor(catalogue.FormOf(id)).Map(), Source: "receive", Files: h.Meta.Thanos.Files}}
	m.ULID, m.Version, m.Compaction = id, 1, promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}
	m.Content = catalogue.Content{Fingerprint: h.Meta.Content.Fingerprint, Values: h.Meta.Content.Values}
	var names []string
	for i := range max(len(m.Thanos.Files)-2, 1) {
		segment := fmt.Sprintf("%06d", i+1)
		m.Thanos.SegmentFiles, names = append(m.Thanos.SegmentFiles, segment), append(names, path.Join(chunksName, segment))
	}
	if !slices.EqualFunc(m.Thanos.Files, append(names, indexName, metaName), func(f File, name string) bool {
		return f.RelPath == name && (f.SizeBytes > 0) == (name != metaName)
	}) {
		return Meta{}, fmt.Errorf("%w: want chunk files, an index and meta.json", ErrBadImport)
	}
	return m, nil
}

// streamedFile is one file of a stream. Without its size, providers allocate their largest buffers.
type streamedFile struct {
	io.LimitedReader
	size int64
}

// ObjectSize implements objstore.ObjectSizer.
func (f *streamedFile) ObjectSize() (int64, error) { return f.size, nil }

// Close leaves the stream open for the next file.
func (*streamedFile) Close() error { return nil }

// filesOfStream returns the source for files that follow each other in a stream.
func filesOfStream(stream io.Reader) fileSource {
	return func(f File) (io.ReadCloser, error) {
		return &streamedFile{io.LimitedReader{R: stream, N: f.SizeBytes}, f.SizeBytes}, nil
	}
}
