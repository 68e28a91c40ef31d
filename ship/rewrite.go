package ship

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
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/deleted"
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
	Limits RewriteLimits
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
	uploads *Uploads
	marker  marker
	// expired is nil until loadExpired has read it, and savedExpired is its text in the bucket.
	expired      expiredBlocks
	savedExpired []byte
}

// replacedBy starts the details in the deletion mark of a block whose samples are still needed.
const replacedBy = "replaced by block "

// ErrBadReplacement indicates that superseded blocks are kept, because they have the only good copy of their samples.
var ErrBadReplacement = errors.New("superseded by a damaged or missing block")

func (r *Rewriter) forTenant(of Erasure) (*tenantRewriter, error) {
	records, err := of.Deletions.Final()
	uploads := &Uploads{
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
		marker:   newMarker(r.Bucket, uploads, r.Now),
	}, err
}

// checkBucket returns an error for another bucket or an unmounted directory, in which nothing would be found.
func (t *tenantRewriter) checkBucket(ctx context.Context) error {
	found, err := hasMarker(ctx, t.Bucket, t.of.Bucket)
	if err == nil && !found {
		err = fmt.Errorf("the bucket has no %s%s%s, so the nodes use another one: check its configuration", identityPrefix, t.of.Bucket, markerSuffix)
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
func (t *tenantRewriter) rewrite(ctx context.Context, inputs []*download, proceed func(context.Context) error) (*catalogue.Block, error) {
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
	m, err := metaOfOutput(inputs, out.Block, t.marker.now())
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
		samples += in.meta.Stats.NumSamples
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
func (t *tenantRewriter) restoreRecords(ctx context.Context, inputs []*download, sources []ulid.ULID) error {
	first, uploads := inputs[0], *t.uploads
	if first.Owner == 0 {
		return nil
	}
	known, err := uploads.readRecords(ctx, first.Tenant, 0, func(name string) bool {
		return slices.ContainsFunc(inputs, func(in *download) bool { return mayList(name, []catalogue.Block{in.Block}) })
	})
	if err != nil && !errors.Is(err, errBadRecord) {
		return err
	}
	missing := slices.DeleteFunc(slices.Clone(sources), func(id ulid.ULID) bool { return known.owner[id] != 0 || catalogue.IsRewriteID(id) })
	if first.Imported {
		uploads.Store += importInfix
	}
	return uploads.Note(ctx, t.of.Target.Source(), missing, nil)
}

// inheritNoCompact copies an operator's no-compact mark to the output of an erasure.
func (t *tenantRewriter) inheritNoCompact(ctx context.Context, input *download, output ulid.ULID) error {
	if !input.NoCompact {
		return nil
	}
	mark, err := readMark(ctx, t.Bucket, input.ID, noCompactMark)
	if err != nil || strings.HasPrefix(mark.Details, replacedBy) {
		return err
	}
	return t.marker.markNoCompact(ctx, output, mark.Details)
}

// merge writes the inputs' samples that are not deleted as a verified block.
func (t *tenantRewriter) merge(ctx context.Context, inputs []*download, dir string) (merge.Result, error) {
	if err := t.Limits.admit(ctx, inputs); err != nil {
		return merge.Result{}, err
	}
	var series []merge.Input
	var size int64
	for _, in := range inputs {
		if err := in.fetchAll(ctx); err != nil {
			return merge.Result{}, &inputError{in.ID, err}
		}
		block, err := blockdir.Open(in.dir)
		if err != nil {
			return merge.Result{}, err
		}
		defer block.Close()
		size += chunkBytes(blockdir.Block{Dir: in.dir})
		series = append(series, merge.Input{Series: block.AllSeries(ctx), Samples: in.meta.Stats.NumSamples})
	}
	segmentBytes := min(size+minSegmentBytes, maxSegmentBytes)
	progress := func(bytes int64) error {
		if segmentBytes < maxSegmentBytes { // no further chunk file follows the preallocated one
			bytes -= segmentBytes
		}
		return t.Limits.ensureSpace(ctx, bytes)
	}
	if err := t.Limits.ensureSpace(ctx, segmentBytes); err != nil {
		return merge.Result{}, err
	}
	out, err := merge.Write(ctx, dir, inputs[0].ID, series, merge.Options{
		Merge: dedup.MergeGreatest, Deleted: inputs[0].filter.times,
		SegmentBytes: segmentBytes, Progress: progress,
	})
	var unread *merge.InputError
	if errors.As(err, &unread) {
		err = &inputError{inputs[unread.Index].ID, fmt.Errorf("%w: %w", errUnreadable, err)}
	}
	return out, err
}

// inputError is the failure to read an input of a rewrite.
type inputError struct {
	Block ulid.ULID
	Err   error
}

func (e *inputError) Error() string { return e.Err.Error() }
func (e *inputError) Unwrap() error { return e.Err }

// metaOfOutput returns the meta.json of a rewrite. The output has the inputs' whole time range, so that it covers them
// and takes their place in a Thanos Compactor's plans.
func metaOfOutput(inputs []*download, out blockdir.Block, now time.Time) (Meta, error) {
	first := inputs[0]
	m, err := metaOf(out, catalogue.NewRewriteID(now, first.Form), labels.FromMap(first.meta.Thanos.Labels), now)
	m.MinTime, m.MaxTime = first.MinTime, first.MaxTime
	m.Thanos.Source = "compactor" // exempts the block from Thanos' consistency delay
	var sources []ulid.ULID
	for _, in := range inputs {
		sources = append(sources, in.meta.Compaction.Sources...)
		if len(in.meta.Compaction.Sources) == 0 {
			sources = append(sources, in.ID)
		}
		m.MinTime = min(m.MinTime, in.MinTime)
		m.MaxTime = max(m.MaxTime, in.MaxTime)
		m.Compaction.Level = max(m.Compaction.Level, in.meta.Compaction.Level)
		if in.External && in.Owner == 0 {
			m.Thanos.Source = in.meta.Thanos.Source // see Purger.RecordImports
		}
	}
	if len(inputs) > 1 {
		sources = sortedIDs(sources)
		m.Compaction.Level++
	}
	m.Compaction.Sources = slices.Concat(sources, m.Compaction.Sources)
	return m, err
}

// publish uploads a block. It compares the files before meta.json, with which a Thanos Compactor may mark the inputs.
func (t *tenantRewriter) publish(ctx context.Context, dir string, m Meta, proceed func(context.Context) error) error {
	files := slices.DeleteFunc(slices.Clone(m.Thanos.Files), func(f File) bool { return f.RelPath == metaName })
	object := func(f File) string { return path.Join(m.ULID.String(), f.RelPath) }
	sentMeta := false
	_, err := upload(ctx, t.Bucket, filesIn(dir), m, func(m *Meta) error {
		for _, f := range files {
			if err := bucket.Compare(ctx, t.Bucket, object(f), filepath.Join(dir, f.RelPath)); err != nil {
				return fmt.Errorf("%w: %w", errIncomplete, err)
			}
		}
		err := proceed(ctx)
		sentMeta = err == nil
		m.Thanos.UploadTime = t.marker.now().UTC()
		return err
	})
	if err == nil {
		return verify(ctx, t.Bucket, m)
	}
	if !sentMeta { // a failed upload of meta.json may still have arrived
		_ = each(ctx, files, func(ctx context.Context, f File) error { return deleteObject(ctx, t.Bucket, object(f)) }) // a Sweeper deletes any remaining files
	}
	return err
}

// verifyReplacement checks all checksums of a block that another run or a Thanos Compactor has uploaded.
func (t *tenantRewriter) verifyReplacement(ctx context.Context, b *catalogue.Block) error {
	local := t.newDownload(*b)
	defer local.remove()
	err := local.fetchAll(ctx)
	if changed := t.checkUnmarked(ctx, b.ID, deletionMark); changed != nil {
		return changed
	}
	noteFailure(t.Rechecks, b, err)
	if errors.Is(err, errUnreadable) {
		return fmt.Errorf("%w: %s is %w", ErrBadReplacement, b.ID, err)
	}
	return err
}

// checkUnmarked returns ErrRelist if a block has one of the marks, or is gone.
func (t *tenantRewriter) checkUnmarked(ctx context.Context, id ulid.ULID, marks ...string) error {
	files, err := filesOf(ctx, t.Bucket, id)
	marked := slices.ContainsFunc(files, func(name string) bool { return slices.Contains(marks, path.Base(name)) })
	if err == nil && (marked || len(files) == 0) {
		return ErrRelist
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
		details = replacedBy + replacement.ID.String()
	}
	_, fresh, err := t.marker.mark(ctx, b.ID, reason, details, false)
	return fresh, err
}
