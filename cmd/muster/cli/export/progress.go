package export

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	progressName = "muster-export.json"
	// unfinishedSuffix is Prometheus' suffix for a block that is being written.
	unfinishedSuffix = ".tmp-for-creation"
	// walName is an empty directory, without which promtool does not open the blocks.
	walName = "wal"
	// damagedName is the directory for damaged blocks, which readers do not open.
	damagedName = "damaged"
)

// ErrOtherContent indicates that a directory cannot receive an export.
var ErrOtherContent = errors.New("the directory has other content")

// ErrLongerBlocks indicates that earlier runs have written blocks that exceed Options.MaxBlockMs.
var ErrLongerBlocks = errors.New("the directory has longer blocks")

// Skipped is a time range whose samples may be incomplete. The end is exclusive.
type Skipped struct {
	Start  time.Time `json:"start"`
	End    time.Time `json:"end"`
	Reason string    `json:"reason"`
}

func skippedOf(e *remote.IncompleteError) Skipped {
	return Skipped{time.UnixMilli(e.StartMs).UTC(), time.UnixMilli(e.EndMs + 1).UTC(), e.Reason}
}

// joinSkipped sorts ranges, and joins those that touch. Each keeps its first reason.
func joinSkipped(all []Skipped) []Skipped {
	slices.SortStableFunc(all, func(a, b Skipped) int { return a.Start.Compare(b.Start) })
	joined := []Skipped{}
	for _, s := range all {
		switch last := len(joined) - 1; {
		case last < 0 || s.Start.After(joined[last].End):
			joined = append(joined, s)
		case s.End.After(joined[last].End):
			joined[last].End = s.End
		}
	}
	return joined
}

// part is an inclusive time range that has been exported. Parts do not overlap.
type part struct {
	StartMs int64 `json:"start_ms"`
	EndMs   int64 `json:"end_ms"`
	// OpenMs is the first time that no run has read completely after lateMs. It is after EndMs if there is none.
	OpenMs int64 `json:"open_ms"`
	// Stamp is the remote.Stamp.Digest of the samples that the block includes, or "".
	Stamp string    `json:"stamp,omitzero"`
	Block ulid.ULID `json:"block,omitzero"`
	contents
	// LastMs is the time of the block's last sample. Release 0.8.0 omits it, and checkBlocks adds it.
	LastMs  *int64      `json:"last_ms,omitempty"`
	Skipped []Skipped   `json:"skipped,omitempty"`
	Lost    []lostBlock `json:"lost,omitempty"`
}

// lastSampleMs returns the last time of the part's block and of its lost blocks, or else its start.
func (p *part) lastSampleMs() int64 {
	last := p.StartMs
	if p.LastMs != nil {
		last = *p.LastMs
	}
	for _, lost := range p.Lost {
		last = max(last, lost.LastMs)
	}
	return last
}

// progress is the content of the file progressName.
type progress struct {
	Identity string `json:"identity"`
	// StartMs is the earliest start of all runs.
	StartMs int64 `json:"start_ms"`
	// MaxBlockMs is the last Options.MaxBlockMs that was not 0.
	MaxBlockMs int64 `json:"max_block_ms,omitzero"`
	// TenantLabel states whether the series have the tenant label added. Release 0.8.0 omits it.
	TenantLabel remote.LabelMode `json:"tenant_label,omitzero"`
	// Unfinished is true from the start of a run until it has read all times.
	Unfinished bool `json:"unfinished,omitzero"`
	// Parts is sorted by time.
	Parts []part `json:"parts"`
	// Unlisted is a block that no part lists yet, or any longer.
	Unlisted ulid.ULID `json:"unlisted,omitzero"`

	dir *os.File // holds the lock
}

// openProgress creates and locks the directory, and removes what a crash has left. The caller must close the result.
func openProgress(o Options) (*progress, error) {
	if err := os.MkdirAll(o.Dir, 0o750); err != nil {
		return nil, err
	}
	dir, err := os.Open(o.Dir)
	if err != nil {
		return nil, err
	}
	p := &progress{dir: dir}
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		p.close()
		return nil, errors.New("another export is writing to " + o.Dir)
	}
	if err := p.load(o); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *progress) close() { _ = p.dir.Close() }

func (p *progress) load(o Options) error {
	err := durable.ReadJSON(filepath.Join(o.Dir, progressName), p)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		names, _ := p.dir.Readdirnames(0) // saving the file reports a broken directory
		if slices.ContainsFunc(names, func(name string) bool { return name != "lost+found" && !strings.Contains(name, progressName) }) {
			return fmt.Errorf("%w: %s is not empty", ErrOtherContent, o.Dir)
		}
		p.Identity, p.StartMs = o.Identity, o.StartMs
	case err != nil:
		return err
	case p.Identity != o.Identity:
		return fmt.Errorf("%w: %s has the export of %s", ErrOtherContent, o.Dir, p.Identity)
	}
	p.StartMs = min(p.StartMs, o.StartMs)
	p.Parts = slices.DeleteFunc(p.Parts, func(one part) bool { return one.Block.IsZero() && one.Stamp == "" && len(one.Lost) == 0 })
	for i := range p.Parts {
		p.Parts[i].Skipped = nil // this run tries these times again
	}
	if err := p.removeUnlisted(); err != nil {
		return err
	}
	return os.MkdirAll(filepath.Join(o.Dir, walName), 0o750)
}

// limitBlocks applies Options.MaxBlockMs. It shortens the parts that reach too far, unless they have samples there.
func (p *progress) limitBlocks(maxMs int64) error {
	if maxMs == 0 {
		return nil
	}
	for i := range p.Parts {
		one := &p.Parts[i]
		end := endOfWindow(one.StartMs, maxMs)
		if one.EndMs <= end {
			continue
		}
		if one.lastSampleMs() > end {
			return fmt.Errorf("%w: %s has one block for the time from %s to %s", ErrLongerBlocks, p.dir.Name(), remote.TimeText(one.StartMs), remote.TimeText(one.lastSampleMs()+1))
		}
		one.EndMs = end
		one.OpenMs = min(one.OpenMs, end+1)
	}
	p.MaxBlockMs = maxMs
	return nil
}

func (p *progress) save() error {
	return durable.WriteJSON(filepath.Join(p.dir.Name(), progressName), p)
}

func (p *progress) removeUnlisted() error {
	if !p.Unlisted.IsZero() {
		dir := filepath.Join(p.dir.Name(), p.Unlisted.String())
		if err := os.Rename(dir, dir+unfinishedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.RemoveAll(dir + unfinishedSuffix); err != nil {
			return err
		}
	}
	p.Unlisted = ulid.ULID{}
	return p.save()
}

// begin records the block that is about to be written.
func (p *progress) begin(id ulid.ULID) error {
	p.Unlisted = id
	return p.save()
}

// put records a finished part. It replaces the part with the same start, whose samples it must include.
func (p *progress) put(done part) error {
	var replaced ulid.ULID
	if i, found := p.find(done.StartMs); found && p.Parts[i].Block != done.Block {
		replaced = p.Parts[i].Block
	}
	return p.putWithout(done, replaced)
}

// putWithout records a part, and then removes a block whose samples the part includes. The block may be zero.
func (p *progress) putWithout(done part, merged ulid.ULID) error {
	if i, found := p.find(done.StartMs); found {
		p.Parts[i] = done
	} else {
		p.Parts = slices.Insert(p.Parts, i, done)
	}
	p.Unlisted = merged
	if err := p.save(); err != nil || merged.IsZero() {
		return err
	}
	return p.removeUnlisted()
}

func (p *progress) find(startMs int64) (int, bool) {
	return slices.BinarySearchFunc(p.Parts, startMs, func(one part, ms int64) int { return cmp.Compare(one.StartMs, ms) })
}

func (p *progress) result() (out Result) {
	for _, one := range p.Parts {
		if !one.Block.IsZero() {
			out.Blocks++
		}
		out.Samples += one.Samples
		out.Skipped = append(out.Skipped, one.Skipped...)
	}
	out.Skipped = joinSkipped(out.Skipped)
	return out
}
