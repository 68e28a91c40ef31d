package compaction

import (
	"cmp"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Times are milliseconds.
const (
	minute = int64(60_000)
	hour   = 60 * minute
	day    = 24 * hour

	// windowDelay lets the last blocks of a window arrive.
	windowDelay = 6 * hour
	// settleDelay lets an import or a backlog of uploads finish a window.
	settleDelay = 3 * minute
	// repeatDelay limits how often late blocks cause another merge of a window.
	repeatDelay = day
	// maxInputs limits the open files and indexes of a job.
	maxInputs = 64
)

// widths are the ranges of Thanos' Compactor, whose windows are aligned to the Unix epoch.
var widths = []int64{14 * day, 2 * day, 8 * hour}

// Job is a merge of blocks, or only their marking if they already have a replacement.
type Job struct {
	Key         Key
	Inputs      []catalogue.Block
	Replacement *catalogue.Block
	DueMs       int64
}

// canHalve reports whether the job has no smaller windows, but can merge some of its inputs first.
func (j Job) canHalve() bool {
	return j.Replacement == nil && !j.Key.isDivisible() && len(j.Inputs) > 2
}

// Key identifies a job across catalogues.
type Key struct {
	group
	start, width int64
	replacement  ulid.ULID
}

// isDivisible reports whether smaller jobs can take the job's place.
func (k Key) isDivisible() bool { return k.width > slices.Min(widths) }

// group holds the properties that a merge must not mix.
type group struct {
	stream   uint64
	imported bool
	form     exported.Form
	alsoIn   catalogue.Buckets
}

// Planner plans the compaction of one tenant.
type Planner struct {
	Tenant      string
	Incarnation uint64
	NowMs       int64
	// MaxBytes is the size above which a window is divided.
	MaxBytes int64
	// UndoMs is how long imported blocks stay unmerged, so that their import can be undone.
	UndoMs int64
	// HasFailed reports whether a job's last attempt failed. The plan then also has the jobs of its smaller windows,
	// so that a damaged block holds up few others. It may be nil.
	HasFailed func(Key) bool
}

// Plan returns the jobs that are due or have failed, with the markings first and then by time.
func (p Planner) Plan(c *catalogue.Catalogue) []Job {
	groups := map[group][]catalogue.Block{}
	superseded := map[*catalogue.Block][]catalogue.Block{}
	blocks := c.Of(p.Tenant)
	for i := range blocks {
		b := &blocks[i]
		if b.Marked || b.Owner != p.Incarnation || b.Resolution > 0 || c.IsCopy(b.Author) || c.IsCopy(b.Mark.Author) {
			continue
		}
		// A block that precedes its cover cannot be marked, so the two are merged.
		switch replacement := c.ReplacementOf(b); {
		case replacement == nil && !b.NoCompact:
			g := group{b.Stream, b.Imported, b.Form, b.FormerBuckets(p.NowMs)}
			groups[g] = append(groups[g], *b)
		case replacement != nil && replacement.Owner == b.Owner:
			superseded[replacement] = append(superseded[replacement], *b)
		}
	}
	var markings, merges []Job
	for replacement, inputs := range superseded {
		markings = append(markings, Job{Key{replacement: replacement.ID}, inputs, replacement, min(replacement.UploadedMs, p.NowMs)})
	}
	for g, members := range groups {
		merges = append(merges, p.planWindows(g, members, widths)...)
	}
	slices.SortFunc(merges, func(a, b Job) int {
		return cmp.Or(cmp.Compare(a.Key.start, b.Key.start), cmp.Compare(b.Key.width, a.Key.width), a.Inputs[0].ID.Compare(b.Inputs[0].ID))
	})
	return append(markings, merges...)
}

// planWindows plans the windows of the first width. It leaves out the blocks that cross a window's border.
func (p Planner) planWindows(g group, blocks []catalogue.Block, widths []int64) (jobs []Job) {
	if len(widths) == 0 {
		return nil
	}
	width := widths[0]
	windows := map[int64][]catalogue.Block{}
	for _, b := range blocks {
		start := b.MinTime - (b.MinTime%width+width)%width
		if b.MaxTime <= start+width {
			windows[start] = append(windows[start], b)
		}
	}
	for start, inputs := range windows {
		job, divide := p.planWindow(Key{group: g, start: start, width: width}, inputs)
		if job != nil {
			jobs = append(jobs, *job)
		}
		if divide {
			jobs = append(jobs, p.planWindows(g, inputs, widths[1:])...)
		}
	}
	return jobs
}

// heldUntil returns the time before which an imported block is not merged, or 0. A rewrite does not extend it.
func (p Planner) heldUntil(b catalogue.Block) int64 {
	imported := b.UploadedMs
	if b.Compacted {
		imported = b.LastMs
	}
	if !b.Imported || imported > p.NowMs+hour { // a clock was wrong
		return 0
	}
	return imported + p.UndoMs
}

// planWindow returns a window's job if it is due, and whether to plan its smaller windows.
func (p Planner) planWindow(key Key, inputs []catalogue.Block) (_ *Job, divide bool) {
	if len(inputs) < 2 {
		return nil, false
	}
	maxBytes := p.MaxBytes
	if !key.isDivisible() { // on a full disk, this job fails and is reported
		maxBytes = layout.MaxRewriteBytes
		inputs = inputs[:min(len(inputs), maxInputs)]
	}
	closed := key.start + key.width + windowDelay
	job := &Job{Key: key, Inputs: inputs, DueMs: closed}
	var size int64
	for _, b := range inputs {
		size += b.Bytes
		job.DueMs = max(job.DueMs, p.heldUntil(b))
		switch {
		case b.UploadedMs > p.NowMs+hour: // a clock was wrong
		case b.Compacted && b.UploadedMs >= closed:
			job.DueMs = max(job.DueMs, b.UploadedMs+repeatDelay)
		default:
			job.DueMs = max(job.DueMs, b.UploadedMs+settleDelay)
		}
	}
	if p.NowMs < closed || size > maxBytes || len(inputs) > maxInputs {
		return nil, true
	}
	failed := p.HasFailed != nil && p.HasFailed(key)
	if p.NowMs < job.DueMs && !failed {
		return nil, false
	}
	return job, failed
}
