package importer

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// importHeader is the JSON object that precedes a block's chunk files and index.
type importHeader struct {
	Target layout.ImportTarget `json:"target"`
	Key    string              `json:"key"`
	Form   exported.Form       `json:"form"`
	Meta   layout.Meta         `json:"meta"`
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
	uploads layout.Uploads
	confirm func(context.Context, layout.ImportTarget) error
	now     func() time.Time
	turn    layout.Semaphore // one upload at a time, because it replaces the record's list of running uploads

	number   uint64 // see For
	filtered []uint64
}

// NewImporter returns an Importer. The callback checks with the leader that a target still exists.
func NewImporter(uploads layout.Uploads, confirm func(context.Context, layout.ImportTarget) error, now func() time.Time) *Importer {
	uploads.Store += layout.ImportInfix
	return &Importer{uploads: uploads, confirm: confirm, now: now, turn: layout.NewSemaphore()}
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
func (im *Importer) Present(ctx context.Context, c *catalogue.Catalogue, tenant string, current ...layout.Deletion) (map[string][2]int64, error) {
	found := map[string][2]int64{}
	known, err := im.uploads.Of(ctx, tenant, 0)
	if err != nil || len(known.Imported) == 0 {
		return found, err
	}
	for id := range known.Imported {
		found[layout.ImportKeyOf(id)] = [2]int64{}
		if known.AreUndone(id) || known.IsRestorable(id, current) {
			delete(known.Imported, id)
		}
	}
	raw := slices.DeleteFunc(undamaged(c, tenant), func(b catalogue.Block) bool { return b.Resolution > 0 })
	return found, im.eachImported(ctx, raw, c.Labels, func(m catalogue.Meta) {
		for _, id := range m.SourceIDs {
			if known.Imported[id] {
				found[layout.ImportKeyOf(id)] = [2]int64{m.MinTime, m.MaxTime}
			}
		}
	})
}

// FirstImports maps the keys of a tenant's imported blocks to the number of their first import that is not undone, or to 0
// if that has no number.
func (im *Importer) FirstImports(ctx context.Context, tenant string) (map[string]uint64, error) {
	known, err := im.uploads.Of(ctx, tenant, 0)
	first := map[string]uint64{}
	for id := range known.Imported {
		number, found := first[layout.ImportKeyOf(id)]
		if !known.AreUndone(id) && (!found || known.Run[id] < number) {
			first[layout.ImportKeyOf(id)] = known.Run[id]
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
	if err := im.turn.Acquire(ctx); err != nil {
		return id, err
	}
	defer im.turn.Release()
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
		records = records.Tagged(layout.TagRun, im.number)
	}
	if err := records.Note(ctx, src, nil, ids); err != nil {
		return id, err
	}
	if err := im.uploads.NoteLosses(ctx, src, im.filtered, ids); err != nil {
		return id, err
	}
	if err := im.confirm(ctx, h.Target); err != nil { // from here on, a purge finds the record
		return id, err
	}
	_, err = layout.Upload(ctx, im.uploads.Bucket, filesOfStream(io.MultiReader(header.Buffered(), stream)), m, func(m *layout.Meta) error {
		return im.beforeMeta(ctx, h.Target, m)
	})
	if err != nil {
		return id, err
	}
	if err := layout.Verify(ctx, im.uploads.Bucket, m); err != nil {
		return id, err
	}
	if err := records.Note(ctx, src, ids, nil); err != nil {
		return id, err
	}
	return m.ULID, nil
}

func (im *Importer) beforeMeta(ctx context.Context, target layout.ImportTarget, m *layout.Meta) error {
	if err := layout.VerifyFiles(ctx, im.uploads.Bucket, *m); err != nil { // also detects a truncated stream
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
func (h importHeader) metaFor(tenant string, now time.Time) (layout.Meta, error) {
	key, err := hex.DecodeString(h.Key)
	if err != nil || len(key) != layout.ImportKeyBytes || h.Target.Tenant != tenant || h.Meta.MinTime >= h.Meta.MaxTime {
		return layout.Meta{}, fmt.Errorf("%w: wrong key, tenant or time range", ErrBadImport)
	}
	id := ulid.MustNew(ulid.Timestamp(now), nil)
	copy(id[layout.ImportKeyOffset:], key)
	id = catalogue.WithForm(id, h.Form)
	m := layout.Meta{BlockMeta: h.Meta.BlockMeta, Thanos: layout.Thanos{Labels: h.Target.Source().LabelsFor(catalogue.FormOf(id)).Map(), Source: "receive", Files: h.Meta.Thanos.Files}}
	m.ULID, m.Version, m.Compaction = id, 1, promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}
	m.Content = catalogue.Content{Fingerprint: h.Meta.Content.Fingerprint, Values: h.Meta.Content.Values}
	var names []string
	for i := range max(len(m.Thanos.Files)-2, 1) {
		segment := fmt.Sprintf("%06d", i+1)
		m.Thanos.SegmentFiles, names = append(m.Thanos.SegmentFiles, segment), append(names, path.Join(layout.ChunksName, segment))
	}
	if !slices.EqualFunc(m.Thanos.Files, append(names, layout.IndexName, layout.MetaName), func(f layout.File, name string) bool {
		return f.RelPath == name && (f.SizeBytes > 0) == (name != layout.MetaName)
	}) {
		return layout.Meta{}, fmt.Errorf("%w: want chunk files, an index and meta.json", ErrBadImport)
	}
	return m, nil
}

// filesOfStream returns the source for files that follow each other in a stream.
func filesOfStream(stream io.Reader) layout.FileSource {
	return func(f layout.File) (io.ReadCloser, error) {
		return &layout.StreamedFile{LimitedReader: io.LimitedReader{R: stream, N: f.SizeBytes}, Size: f.SizeBytes}, nil
	}
}

// Tenants returns the sorted names under which imports are recorded.
func (im *Importer) Tenants(ctx context.Context) ([]string, error) {
	folder := layout.UploadsPrefix + im.uploads.Cluster() + "/"
	found := map[string]bool{}
	err := layout.EachFile(ctx, im.uploads.Bucket, folder, func(name string) {
		tenant, _, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
		tag, _ := layout.TagOf(name)
		if tag == layout.TagRun {
			found[tenant] = true
		}
	})
	return slices.Sorted(maps.Keys(found)), err
}
