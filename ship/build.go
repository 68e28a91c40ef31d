package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// maxMergeFailures is the number of failed builds of a window after which this node uploads its own
// blocks unmerged. A full disk must not stop uploads, because only uploads let retention free it.
const maxMergeFailures = 3

// input is a member's block that goes into a merge.
type input struct {
	node string
	HeldBlock
	voteOnly   bool // see merge.Input
	partial    bool // see Holding.Partial
	wasShipped bool // see withoutShipped
}

// isWaiting reports whether the build ships the block, or a part of it.
func (in input) isWaiting() bool { return !in.Shipped && !in.voteOnly && (in.partial || !in.Longer) }

// pass configures one reading of the inputs.
type pass struct {
	checkSpace func(int64) error // nil allows the use of the disk's reserve
	dryRun     bool              // run merge.Check instead of merge.Write
}

// built is a window that is ready for upload. It has no parts if the bucket already has all samples.
type built struct {
	parts   []merge.Part
	content string  // equal for two builds only if their files are equal
	inputs  []input // the blocks that were read to their end
	// omitsWaiting is true if the parts lack samples of waiting inputs, because shipped inputs have them.
	omitsWaiting bool
}

// scratchDir returns the directory for blocks that are being merged.
func (s *Shipper) scratchDir() string {
	return filepath.Join(filepath.Dir(s.cfg.Ledger.path), "merging")
}

// build merges and uploads a window, and notifies the members. It does nothing if another member is
// building the window. If one of this node's blocks cannot be read, the other blocks are still shipped,
// and an error is returned.
func (s *Shipper) build(ctx context.Context, state *sourceState, j job) (uploaded bool, err error) {
	// Announce the build before asking the members, so that of two builders at least one sees the other.
	s.setBuilding(state, j.Window)
	defer s.setBuilding(state, layout.Window{})
	bucket := s.bucketID()
	inputs, busy := s.listFitting(ctx, &j, bucket)
	if busy && !j.forced && !j.overdue || !slices.ContainsFunc(inputs, s.isOwnWaiting) {
		return false, nil
	}
	j.filter, j.names = s.filterFor(state.src, j), exported.NamesOf(state.src.Labels)
	dir := filepath.Join(s.scratchDir(), j.id.String())
	defer os.RemoveAll(dir)
	p, lastTry := pass{checkSpace: s.cfg.CheckSpace}, j.forced || j.failures >= maxMergeFailures
	if lastTry && s.hasLateBlock(inputs) {
		p.checkSpace = nil // uploaded as it is, the block would hide shipped samples from a Thanos Querier
	}
	b, unread, err := s.mergeVoted(ctx, dir, j, inputs, p)
	if errors.Is(err, errInputReplaced) {
		return false, nil // the next scan lists the inputs again
	}
	if voters := s.awaitedVoters(j); errors.Is(err, errNoVote) || errors.Is(err, merge.ErrTie) && len(voters) > 0 {
		if !slices.ContainsFunc(voters, func(node string) bool { return j.absent[node] }) {
			return false, nil // their head compactions are due
		}
		return false, fmt.Errorf("%w: waiting for the blocks of %s; check that these nodes run and reach the bucket", err, strings.Join(voters, ", "))
	}
	if err != nil && ctx.Err() == nil && (lastTry || errors.Is(err, merge.ErrTie)) {
		s.log.Warn("failed to merge blocks, uploading a local block unmerged", "tenant", j.Tenant, "mint", j.MinTime, "err", err)
		var unmergedErr error
		if b, unmergedErr = s.ownBlock(ctx, dir, state.src, j, inputs); unmergedErr == nil {
			err = nil
		}
		err = errors.Join(err, unmergedErr)
	}
	if err != nil {
		return false, err
	}
	if uploaded = len(b.parts) > 0; uploaded {
		if err := s.uploadBuilt(ctx, state.src, j, b); err != nil {
			return false, err
		}
	}
	j.id, j.content = ulid.ULID{}, ""
	return uploaded, errors.Join(unread, s.notify(ctx, j.Window, bucket, b))
}

func (s *Shipper) setBuilding(state *sourceState, w layout.Window) {
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	state.building = w
}

func (s *Shipper) isOwnWaiting(in input) bool {
	return in.node == s.cfg.Node && in.isWaiting()
}

// hasLateBlock reports whether this node has already shipped one of its blocks of the window.
func (s *Shipper) hasLateBlock(inputs []input) bool {
	return slices.ContainsFunc(inputs, func(in input) bool { return in.node == s.cfg.Node && in.Shipped })
}

// listInputs returns the window's blocks on all members, and whether another member is building the window. Members
// that do not use the given bucket only vote. This node's blocks come last, so that the other members verify their
// blocks while this node opens its own. It records an absent member in the job.
func (s *Shipper) listInputs(ctx context.Context, j job, bucket string) (inputs []input, busy, truncated bool) {
	var others map[string]Holding
	if s.cfg.Members != nil {
		others = s.cfg.Members.Holdings(ctx, j.Window)
	}
	add := func(node string, h Holding) {
		for _, b := range h.Blocks {
			inputs = append(inputs, input{node: node, HeldBlock: b})
		}
		for _, b := range h.Partial {
			inputs = append(inputs, input{node: node, HeldBlock: b, partial: true})
		}
		truncated = truncated || h.Truncated
	}
	j.absent = map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(others)) {
		h := others[node]
		if h.Uncut {
			j.absent[node] = false
		}
		switch h.Bucket {
		case bucket:
			busy = busy || h.Building
			add(node, h)
		case "":
			j.absent[node] = true
		default:
			for _, b := range slices.Concat(h.Blocks, h.Partial) {
				b.Lost = false // concerns the other bucket
				inputs = append(inputs, input{node: node, HeldBlock: b, voteOnly: true})
			}
			truncated = truncated || h.Truncated
		}
	}
	add(s.cfg.Node, s.Holding(j.Window))
	return withoutShipped(inputs), busy, truncated
}

// mergeReadable merges the inputs. If one cannot be read to its end, the merge starts again without
// it, and without the other blocks of the same member. That member ships them itself. The unread
// result holds the errors of this node's own blocks.
func (s *Shipper) mergeReadable(ctx context.Context, dir string, j job, inputs []input, p pass) (b built, unread, err error) {
	for slices.ContainsFunc(inputs, s.isOwnWaiting) {
		if err = s.checkVoters(ctx, dir, j, inputs); err == nil {
			b, err = s.merge(ctx, dir, j, inputs, p)
		}
		var failed *merge.InputError
		if !errors.As(err, &failed) || ctx.Err() != nil {
			return b, unread, err
		}
		bad := inputs[failed.Index]
		if (bad.Shipped || bad.wasShipped) && s.wasReplaced(ctx, j.Window, bad) {
			return built{}, nil, errInputReplaced
		}
		if bad.node == s.cfg.Node {
			unread = errors.Join(unread, fmt.Errorf("read block %s: %w", bad.ID, err))
		} else {
			s.log.Warn("failed to read a member's block, merging without that member", "tenant", j.Tenant, "member", bad.node, "block", bad.ID.String(), "err", err)
			j.absent[bad.node] = true
		}
		inputs = slices.DeleteFunc(slices.Clone(inputs), func(in input) bool { return in == bad || in.node == bad.node && in.node != s.cfg.Node })
	}
	return built{}, nil, unread
}

// merge makes one attempt to merge the inputs into dir.
func (s *Shipper) merge(ctx context.Context, dir string, j job, inputs []input, p pass) (built, error) {
	ctx, cancel := context.WithCancel(ctx) // canceling closes the members' streams
	defer cancel()
	var size int64
	for _, in := range inputs {
		if !in.voteOnly { // shipped blocks count, because changed series are repeated
			size += in.segmentBytes()
		}
	}
	o := merge.Options{SegmentBytes: min(size+layout.MinSegmentBytes, layout.MaxSegmentBytes), Progress: func(needed int64) error {
		s.progress.Add(1)
		if p.checkSpace == nil {
			return nil
		}
		return p.checkSpace(needed)
	}}
	o.Absent, o.AwaitVotes = len(j.absent), len(s.awaitedVoters(j)) > 0
	o.Deleted = j.omittedTimes(inputs)
	o.Repeat = merge.Repeat{MinTime: j.MinTime, MaxTime: j.MaxTime, Quorum: 1}
	if s.cfg.Members != nil {
		o.Repeat.Quorum = s.cfg.Members.Quorum(j.Window)
	}
	o.Merge = dedup.MergeWithQuorum(o.Repeat.Quorum)
	if err := os.RemoveAll(dir); err != nil && !p.dryRun {
		return built{}, err
	}
	if err := os.MkdirAll(s.scratchDir(), 0o700); err != nil && !p.dryRun {
		return built{}, err
	}
	if err := o.Progress(o.SegmentBytes); err != nil && !p.dryRun {
		return built{}, err
	}
	sets := make([]merge.Input, len(inputs))
	for i, in := range inputs {
		sets[i] = merge.Input{Node: in.node, Shipped: in.Shipped, Fetched: in.Fetched, VoteOnly: in.voteOnly, Samples: in.Samples}
		if in.node != s.cfg.Node {
			series, err := s.cfg.Members.OpenBlock(ctx, in.node, j.Key(), in.ID)
			sets[i].Series = series
			if err != nil {
				return built{}, &merge.InputError{Index: i, Err: err}
			}
			continue
		}
		series, block, err := s.OpenBlock(ctx, j.Key(), in.ID)
		sets[i].Series = series
		if err != nil {
			return built{}, &merge.InputError{Index: i, Err: err}
		}
		defer block.Close()
	}
	if p.dryRun { // Check counts votes only if it has a VoteOnly input
		return built{}, merge.Check(ctx, append(sets, merge.Input{Series: storage.EmptyChunkSeriesSet(), VoteOnly: true}), o)
	}
	result, err := merge.Write(ctx, dir, j.id, sets, o)
	b := built{content: fmt.Sprint(result.Checksum), inputs: inputs, omitsWaiting: result.OmitsWaiting}
	if err != nil || result.Stats.NumSamples == 0 {
		return b, err
	}
	b.parts, err = merge.Split(ctx, merge.Part{Block: result.Block, Form: exported.Marked}, j.names, o)
	return b, err
}

// ownBlock returns the first of this node's waiting blocks that can be uploaded unmerged. A block with an
// outvoted value is copied without it, using the disk's reserve if necessary. If that fails, the block
// waits for a limited time, in which other uploads can free the disk.
func (s *Shipper) ownBlock(ctx context.Context, dir string, src layout.Source, j job, inputs []input) (b built, err error) {
	for _, in := range inputs {
		if !s.isOwnWaiting(in) {
			continue
		}
		voters := slices.Clone(inputs)
		for i := range voters {
			voters[i].voteOnly = voters[i] != in
		}
		_, _, err = s.mergeReadable(ctx, dir, j, voters, pass{dryRun: true})
		switch {
		case ctx.Err() != nil:
			return built{}, ctx.Err()
		case errors.Is(err, merge.ErrTie), errors.Is(err, errNoVote), errors.Is(err, errInputReplaced):
			continue
		case errors.As(err, new(*merge.InputError)) && s.mayWait(j): // the vote could not read the block
			continue
		case errors.Is(err, merge.ErrOutvoted):
			conflict := err
			if b, _, err = s.mergeReadable(ctx, dir, j, voters, pass{}); err == nil {
				return b, nil
			}
			if ctx.Err() != nil || s.mayWait(j) {
				continue
			}
			s.log.Warn("failed to copy a block, uploading it with an outvoted value", "tenant", j.Tenant, "conflict", conflict, "err", err)
		}
		if b, err = s.wholeBlock(ctx, dir, src, j, in); err == nil {
			return b, nil
		}
	}
	return built{}, err
}

// wholeBlock returns a local block for upload as it is, which needs no disk space. A block with labels
// that must be renamed or marked, or with deleted samples or label strings, is copied instead, and so is a packed
// block or a part of a longer one, using the disk's reserve if necessary.
func (s *Shipper) wholeBlock(ctx context.Context, dir string, src layout.Source, j job, in input) (built, error) {
	b, err := s.open(ctx, src, in.ID)
	if err != nil {
		return built{}, err
	}
	names, _, err := b.files.Querier.LabelNames(ctx, nil)
	collides := slices.ContainsFunc(j.names.Affected(), func(name string) bool { return slices.Contains(names, name) })
	found, searchErr := j.filter.Search(ctx, b.Dir, true)
	if err = errors.Join(err, searchErr, b.Close()); err != nil || collides || !found.IsEmpty() || blockdir.RequirePlain(b.Dir) != nil {
		return s.merge(ctx, dir, j, []input{in}, pass{})
	}
	if in.Longer {
		part, err := s.merge(ctx, dir, j, []input{in}, pass{})
		if err != nil {
			return built{}, partCopyError{err, layout.PartOf(b.Block)}
		}
		return part, nil
	}
	_ = os.RemoveAll(dir) // frees the space of a failed copy during the upload
	return built{parts: []merge.Part{{Block: b.Block, Form: exported.Plain}}, content: in.ID.String(), inputs: []input{in}}, nil
}

var errInputsChanged = errors.New("the blocks have changed since an upload failed, so the next attempt uses a new block ID")

var errNewDeletion = errors.New("a deletion of series became final during the upload, so the block is built again")

// uploadBuilt uploads the parts of a window. After a crash between two parts, all local blocks still wait,
// and the next build uploads the first part a second time.
func (s *Shipper) uploadBuilt(ctx context.Context, src layout.Source, j job, b built) error {
	if j.content = cmp.Or(j.content, b.content); j.content != b.content {
		j.id, j.content = ulid.ULID{}, ""
		return errInputsChanged
	}
	j.variants = nil
	for _, part := range b.parts {
		if id := catalogue.WithForm(j.id, part.Form); id != j.id {
			j.variants = append(j.variants, id)
		}
	}
	if len(j.variants) > 0 {
		if err := j.announce(ctx); err != nil {
			return err
		}
	}
	for _, part := range b.parts {
		if err := s.uploadPart(ctx, src, j, part, b); err != nil {
			return err
		}
	}
	return nil
}

// uploadPart uploads one block and verifies the upload.
func (s *Shipper) uploadPart(ctx context.Context, src layout.Source, j job, b merge.Part, of built) error {
	want, err := layout.MetaOf(b.Block, catalogue.WithForm(j.id, b.Form), src.LabelsFor(b.Form), s.cfg.Now())
	if err != nil {
		return err
	}
	want.Content, err = s.contentOfUpload(ctx, b.Dir, j, of)
	if err != nil {
		return err
	}
	proceed := func(*layout.Meta) error {
		s.progress.Add(1)
		if !j.filter.Includes(s.filterFor(src, j)) {
			return errNewDeletion
		}
		return nil
	}
	open := func(f layout.File) (io.ReadCloser, error) {
		if err := proceed(nil); err != nil {
			return nil, err
		}
		return layout.FilesIn(b.Dir)(f)
	}
	n, err := layout.Upload(ctx, s.cfg.Bucket, open, want, proceed)
	if err != nil {
		return err
	}
	s.m.uploads.WithLabelValues(src.Tenant).Inc()
	s.m.bytes.Add(float64(n))
	err = layout.Verify(ctx, s.cfg.Bucket, want)
	if m := s.cfg.Monitor; m != nil && err == nil {
		err = m.CheckIdentity(ctx) // the bucket may have been unmounted since the test write
	}
	if err != nil {
		return layout.BucketError{Err: err}
	}
	s.log.Info("block is in the bucket", "tenant", src.Tenant, "block", want.ULID.String(), "inputs", len(of.inputs),
		"samples", b.Stats.NumSamples, "mint", b.MinTime, "maxt", b.MaxTime)
	return s.expectUpload(src, want)
}
