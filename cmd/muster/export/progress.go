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

	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	progressName = "muster-export.json"
	// unfinishedSuffix is Prometheus' suffix for a block that is being written.
	unfinishedSuffix = ".tmp-for-creation"
	// lateMs is the age up to which the next run reads a time again, because more samples may arrive.
	lateMs = 2 * hour
)

// ErrOtherContent indicates that a directory cannot receive an export.
var ErrOtherContent = errors.New("the directory has other content")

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
	// OpenMs is the first time that the next run reads again. It is after EndMs if there is none.
	OpenMs  int64     `json:"open_ms"`
	Block   ulid.ULID `json:"block,omitzero"`
	Samples uint64    `json:"samples,omitzero"`
	Skipped []Skipped `json:"skipped,omitempty"`
}

// progress is the content of the file progressName.
type progress struct {
	Identity string `json:"identity"`
	// StartMs is the earliest start of all runs.
	StartMs int64 `json:"start_ms"`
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
	p.Parts = slices.DeleteFunc(p.Parts, func(one part) bool { return one.Block.IsZero() })
	return p.removeUnlisted()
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
	p.Unlisted = ulid.ULID{}
	i, found := slices.BinarySearchFunc(p.Parts, done.StartMs, func(one part, ms int64) int { return cmp.Compare(one.StartMs, ms) })
	if !found {
		p.Parts = slices.Insert(p.Parts, i, done)
		return p.save()
	}
	if p.Parts[i].Block != done.Block {
		p.Unlisted = p.Parts[i].Block
	}
	p.Parts[i] = done
	if err := p.save(); err != nil {
		return err
	}
	return p.removeUnlisted()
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
