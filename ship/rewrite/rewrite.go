package rewrite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Rewriter holds the dependencies with which a Compactor or an Eraser replaces blocks in the bucket.
type Rewriter struct {
	Bucket objstore.Bucket
	// Dir is a directory with room for two copies of the largest block.
	Dir string
	// Confirm checks with the leader that the tenant still exists and has its final deletions.
	Confirm func(context.Context, Erasure) error
	// Notef reports progress.
	Notef func(format string, args ...any)
	// Store names the upload records of the new blocks. Default "erase".
	Store  string
	Limits layout.RewriteLimits
	// Rechecks verifies the blocks that could not be read. It may be nil.
	Rechecks *recheck.Checker
	// Now returns the time for IDs and marks. Default time.Now.
	Now func() time.Time
}

// tenantRewriter replaces blocks of one tenant in the bucket, for an erasure or a compaction. It
//
//  1. downloads and checks the inputs, and merges them without the final deletions,
//  2. records the output's ID, so that a purge of the tenant finds the running upload,
//  3. uploads the output's files, and compares them with the local files,
//  4. confirms the tenant, and uploads meta.json,
//  5. marks the inputs.
//
// A crash before meta.json leaves a partial block, which readers ignore and a Sweeper deletes. After meta.json, the
// sources make Thanos and the catalogue prefer the output, and the next run verifies it and marks the inputs.
type tenantRewriter struct {
	*Rewriter
	of      Erasure
	records deleted.Set
	uploads *layout.Uploads
	marker  layout.Marker
	// expired is nil until loadExpired has read it, and savedExpired is its text in the bucket.
	expired      expiredBlocks
	savedExpired []byte
}

func (r *Rewriter) forTenant(of Erasure) (*tenantRewriter, error) {
	records, err := of.Deletions.Final()
	uploads := &layout.Uploads{
		Bucket:   r.Bucket,
		Store:    cmp.Or(r.Store, "erase"),
		Cluster:  func() string { return of.Target.Cluster },
		Instance: func() int64 { return of.Instance },
	}
	return &tenantRewriter{
		Rewriter: r,
		of:       of,
		records:  records,
		uploads:  uploads,
		marker:   layout.NewMarker(r.Bucket, uploads, r.Now),
	}, err
}

// checkBucket returns an error for another bucket or an unmounted directory, in which nothing would be found.
func (t *tenantRewriter) checkBucket(ctx context.Context) error {
	found, err := layout.HasMarker(ctx, t.Bucket, t.of.Bucket)
	if err == nil && !found {
		err = fmt.Errorf("the bucket has no %s%s%s, so the nodes use another one: check its configuration", layout.IdentityPrefix, t.of.Bucket, layout.MarkerSuffix)
	}
	return err
}

// confirm checks that the bucket, the tenant and its final deletions are still the same.
func (t *tenantRewriter) confirm(ctx context.Context) error {
	if err := t.checkBucket(ctx); err != nil {
		return err
	}
	return t.Confirm(ctx, t.of)
}

// rewrite uploads the inputs as one block, and returns that block, or nil if no sample remains. The inputs must have
// the same external labels and form. It calls proceed before the upload, and again before meta.json.
func (t *tenantRewriter) rewrite(ctx context.Context, inputs []*layout.Download, proceed func(context.Context) error) (*catalogue.Block, error) {
	dir := filepath.Join(t.Dir, "output")
	defer os.RemoveAll(dir)
	out, err := t.merge(ctx, inputs, dir)
	if err == nil {
		err = proceed(ctx)
	}
	for i := 0; i < len(inputs) && err == nil; i++ {
		err = t.noteLosses(ctx, inputs[i])
	}
	if err != nil || out.Stats.NumSamples == 0 {
		return nil, err
	}
	time.Sleep(time.Millisecond) // IDs of the same millisecond could collide
	m, err := metaOfOutput(inputs, out.Block, t.marker.Now())
	if err != nil {
		return nil, err
	}
	if err := t.describeOutput(ctx, &m, dir, inputs); err != nil {
		return nil, err
	}
	ids, src := []ulid.ULID{m.ULID}, t.of.Target.Source()
	if err := t.restoreRecords(ctx, inputs, m.Compaction.Sources); err != nil {
		return nil, err
	}
	if err := t.uploads.Note(ctx, src, nil, ids); err != nil {
		return nil, err
	}
	if err := t.inheritNoCompact(ctx, inputs[0], m.ULID); err != nil {
		return nil, err
	}
	var samples uint64
	for _, in := range inputs {
		samples += in.Meta.Stats.NumSamples
	}
	t.Notef("uploading %s: %d of %d samples remain\n", m.ULID, m.Stats.NumSamples, samples)
	if err := t.publish(ctx, dir, m, proceed); err != nil {
		return nil, err
	}
	if t.loadExpired(ctx) == nil {
		t.noteExpired(&catalogue.Block{ID: m.ULID, MinTime: m.MinTime, MaxTime: m.MaxTime}, nil)
		t.saveExpired(ctx)
	}
	return &catalogue.Block{ID: m.ULID, Sources: len(m.Compaction.Sources)}, t.uploads.Note(ctx, src, ids, nil)
}

// restoreRecords records the sources whose upload records have been deleted. The catalogue remembers the inputs' owner,
// but takes the output's owner from the records.
func (t *tenantRewriter) restoreRecords(ctx context.Context, inputs []*layout.Download, sources []ulid.ULID) error {
	first, uploads := inputs[0], *t.uploads
	if first.Owner == 0 {
		return nil
	}
	known, err := uploads.ReadRecords(ctx, first.Tenant, 0, func(name string) bool {
		return slices.ContainsFunc(inputs, func(in *layout.Download) bool { return listing.MayList(name, []catalogue.Block{in.Block}) })
	})
	if err != nil && !errors.Is(err, layout.ErrBadRecord) {
		return err
	}
	missing := slices.DeleteFunc(slices.Clone(sources), func(id ulid.ULID) bool { return known.Owner[id] != 0 || catalogue.IsRewriteID(id) })
	if first.Imported {
		uploads.Store += layout.ImportInfix
	}
	return uploads.Note(ctx, t.of.Target.Source(), missing, nil)
}

// inheritNoCompact copies an operator's no-compact mark to the output of an erasure.
func (t *tenantRewriter) inheritNoCompact(ctx context.Context, input *layout.Download, output ulid.ULID) error {
	if !input.NoCompact {
		return nil
	}
	mark, err := layout.ReadMark(ctx, t.Bucket, input.ID, layout.NoCompactMark)
	if err != nil || strings.HasPrefix(mark.Details, layout.ReplacedBy) {
		return err
	}
	return t.marker.MarkNoCompact(ctx, output, mark.Details)
}

// merge writes the inputs' samples that are not deleted as a verified block.
func (t *tenantRewriter) merge(ctx context.Context, inputs []*layout.Download, dir string) (merge.Result, error) {
	if err := t.Limits.Admit(ctx, inputs); err != nil {
		return merge.Result{}, err
	}
	var series []merge.Input
	var size int64
	for _, in := range inputs {
		if err := in.FetchAll(ctx); err != nil {
			return merge.Result{}, &layout.InputError{Block: in.ID, Err: err}
		}
		block, err := blockdir.Open(in.Dir)
		if err != nil {
			return merge.Result{}, err
		}
		defer block.Close()
		size += layout.ChunkBytes(blockdir.Block{Dir: in.Dir})
		series = append(series, merge.Input{Series: block.AllSeries(ctx), Samples: in.Meta.Stats.NumSamples})
	}
	segmentBytes := min(size+layout.MinSegmentBytes, layout.MaxSegmentBytes)
	progress := func(bytes int64) error {
		if segmentBytes < layout.MaxSegmentBytes { // no further chunk file follows the preallocated one
			bytes -= segmentBytes
		}
		return t.Limits.EnsureSpace(ctx, bytes)
	}
	if err := t.Limits.EnsureSpace(ctx, segmentBytes); err != nil {
		return merge.Result{}, err
	}
	out, err := merge.Write(ctx, dir, inputs[0].ID, series, merge.Options{
		Merge: dedup.MergeGreatest, Deleted: inputs[0].Filter.Times,
		SegmentBytes: segmentBytes, Progress: progress,
	})
	if unread, ok := errors.AsType[*merge.InputError](err); ok {
		err = &layout.InputError{Block: inputs[unread.Index].ID, Err: fmt.Errorf("%w: %w", layout.ErrUnreadable, err)}
	}
	return out, err
}

// metaOfOutput returns the meta.json of a rewrite. The output has the inputs' whole time range, so that it covers them
// and takes their place in a Thanos Compactor's plans.
func metaOfOutput(inputs []*layout.Download, out blockdir.Block, now time.Time) (layout.Meta, error) {
	first := inputs[0]
	m, err := layout.MetaOf(out, catalogue.NewRewriteID(now, first.Form), labels.FromMap(first.Meta.Thanos.Labels), now)
	m.MinTime, m.MaxTime = first.MinTime, first.MaxTime
	m.Thanos.Source = "compactor" // exempts the block from Thanos' consistency delay
	var sources []ulid.ULID
	for _, in := range inputs {
		sources = append(sources, in.Meta.Compaction.Sources...)
		if len(in.Meta.Compaction.Sources) == 0 {
			sources = append(sources, in.ID)
		}
		m.MinTime = min(m.MinTime, in.MinTime)
		m.MaxTime = max(m.MaxTime, in.MaxTime)
		m.Compaction.Level = max(m.Compaction.Level, in.Meta.Compaction.Level)
		if in.External && in.Owner == 0 {
			m.Thanos.Source = in.Meta.Thanos.Source // see listing.Purger.RecordImports
		}
	}
	if len(inputs) > 1 {
		sources = layout.SortedIDs(sources)
		m.Compaction.Level++
	}
	m.Compaction.Sources = slices.Concat(sources, m.Compaction.Sources)
	return m, err
}

// publish uploads a block. It compares the files before meta.json, with which a Thanos Compactor may mark the inputs.
func (t *tenantRewriter) publish(ctx context.Context, dir string, m layout.Meta, proceed func(context.Context) error) error {
	files := slices.DeleteFunc(slices.Clone(m.Thanos.Files), func(f layout.File) bool { return f.RelPath == layout.MetaName })
	object := func(f layout.File) string { return path.Join(m.ULID.String(), f.RelPath) }
	sentMeta := false
	_, err := layout.Upload(ctx, t.Bucket, layout.FilesIn(dir), m, func(m *layout.Meta) error {
		for _, f := range files {
			if err := bucket.Compare(ctx, t.Bucket, object(f), filepath.Join(dir, f.RelPath)); err != nil {
				return fmt.Errorf("%w: %w", layout.ErrIncomplete, err)
			}
		}
		err := proceed(ctx)
		sentMeta = err == nil
		m.Thanos.UploadTime = t.marker.Now().UTC()
		return err
	})
	if err == nil {
		return layout.Verify(ctx, t.Bucket, m)
	}
	if !sentMeta { // a failed upload of meta.json may still have arrived
		_ = layout.Each(ctx, files, func(ctx context.Context, f layout.File) error { return layout.DeleteObject(ctx, t.Bucket, object(f)) }) // a Sweeper deletes any remaining files
	}
	return err
}

// verifyReplacement checks all checksums of a block that another run or a Thanos Compactor has uploaded.
func (t *tenantRewriter) verifyReplacement(ctx context.Context, b *catalogue.Block) error {
	local := t.newDownload(*b)
	defer local.Remove()
	err := local.FetchAll(ctx)
	if changed := t.checkUnmarked(ctx, b.ID, layout.DeletionMark); changed != nil {
		return changed
	}
	layout.NoteFailure(t.Rechecks, b, err)
	if errors.Is(err, layout.ErrUnreadable) {
		return fmt.Errorf("%w: %s is %w", listing.ErrBadReplacement, b.ID, err)
	}
	return err
}

// checkUnmarked returns ErrRelist if a block has one of the marks, or is gone.
func (t *tenantRewriter) checkUnmarked(ctx context.Context, id ulid.ULID, marks ...string) error {
	files, err := layout.FilesOf(ctx, t.Bucket, id)
	marked := slices.ContainsFunc(files, func(name string) bool { return slices.Contains(marks, path.Base(name)) })
	if err == nil && (marked || len(files) == 0) {
		return layout.ErrRelist
	}
	return err
}

// retire marks a block whose samples are in a verified replacement, or are all deleted if that is nil. It reports
// whether the mark is new.
func (t *tenantRewriter) retire(ctx context.Context, b, replacement *catalogue.Block, reason catalogue.Reason) (bool, error) {
	details := "has only deleted series of tenant " + b.Tenant
	if replacement != nil {
		if !replacement.Precedes(b) {
			return false, fmt.Errorf("block %s lists more sources than its replacement %s", b.ID, replacement.ID)
		}
		details = layout.ReplacedBy + replacement.ID.String()
	}
	_, fresh, err := t.marker.Mark(ctx, b.ID, reason, details, false)
	return fresh, err
}

func (t *tenantRewriter) newDownload(b catalogue.Block) *layout.Download {
	filter := layout.DeletionFilter{Records: t.records, Names: exported.NamesOf(t.of.Target.Source().Labels), Form: b.Form}
	return &layout.Download{Block: b, Bucket: t.Bucket, Limits: t.Limits, Dir: filepath.Join(t.Dir, b.ID.String()), Filter: filter}
}
