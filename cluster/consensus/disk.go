package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Raft must not meet a full disk unprepared: it panics if it cannot write its term, and
// elections follow one another if it cannot write its log.
const (
	// ballastBytes is the size of a file that reserves room and is deleted when the disk
	// is full: term, vote and the log's end still find room then.
	ballastBytes = 64 << 20
	// With less than TightBytes a leader hands over to a voter with more. With more, a
	// ballast that was deleted is made again.
	TightBytes = 256 << 20
	// With less than FullBytes a leader refuses changes.
	FullBytes = 64 << 20
	// With less than lowBytes the ballast is deleted, and the node is not ready.
	lowBytes = 16 << 20
	// With less than lastBytes even a change that frees disk space is refused.
	lastBytes = 1 << 20
)

// Disk watches the free space of Raft's directory, and holds a ballast there.
type Disk struct {
	dir          string
	BallastBytes int64 // of the ballast; 0: none
	// The marks above, unless a test has a small disk.
	TightBytes, FullBytes, LowBytes int64
	// FreeBytes is how many bytes may still be written.
	FreeBytes func(dir string) (int64, error)

	mu sync.Mutex // of the ballast
}

// NewDisk watches a directory, with a ballast of so many bytes: 0 is the usual one, and negative is none.
func NewDisk(dir string, ballast int64) *Disk {
	return &Disk{dir: dir, BallastBytes: max(cmp.Or(ballast, ballastBytes), 0), TightBytes: TightBytes, FullBytes: FullBytes, LowBytes: lowBytes, FreeBytes: FreeBytes}
}

// FreeBytes is how many bytes may still be written to a directory.
func FreeBytes(dir string) (int64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("free space of %s: %w", dir, err)
	}
	return int64(st.Bavail) * int64(st.Bsize), nil //nolint:unconvert // types differ between systems
}

// Path is that of the ballast.
func (d *Disk) Path() string { return filepath.Join(d.dir, "ballast") }

// Left is the free space in bytes, not counting what the ballast lacks. If the disk
// cannot be asked, there is enough.
func (d *Disk) Left() int64 {
	free, err := d.FreeBytes(d.dir)
	if err != nil {
		return d.TightBytes
	}
	return free - d.Missing()
}

// Missing is how many bytes of the ballast are not on the disk.
func (d *Disk) Missing() int64 {
	st, err := os.Stat(d.Path())
	if err != nil {
		return d.BallastBytes
	}
	return max(d.BallastBytes-st.Size(), 0)
}

// Full says whether a leader must refuse changes.
func (d *Disk) Full() bool { return d.Left() < d.FullBytes }

// Low says whether there is hardly room left for Raft's term, vote and log.
func (d *Disk) Low() bool { return d.Left() < d.LowBytes }

// Shortage says how much is left and how much is wanted.
func (d *Disk) Shortage() string {
	return fmt.Sprintf("the disk of %s is nearly full: %s left, %s wanted", d.dir, Mebibytes(d.Left()), Mebibytes(d.FullBytes))
}

// Mebibytes is a size for people.
func Mebibytes(n int64) string {
	return fmt.Sprintf("%.1f MiB", float64(max(n, 0))/(1<<20))
}

// Tend deletes the ballast if the disk is full, and makes it again if there is room.
func (d *Disk) Tend() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	left := d.Left()
	switch missing := d.Missing(); {
	case d.BallastBytes == 0:
		return nil
	case missing == 0 && left < d.LowBytes:
		if err := os.Remove(d.Path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("give the ballast up: %w", err)
		}
		return fmt.Errorf("%s: the ballast of %s is given up; make room there", d.Shortage(), Mebibytes(d.BallastBytes))
	case missing > 0 && left >= d.TightBytes:
		return d.take()
	}
	return nil
}

// take makes the ballast, with its blocks allocated.
func (d *Disk) take() error {
	f, err := os.OpenFile(d.Path(), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("make the ballast: %w", err)
	}
	err = allocate(f, d.BallastBytes)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("make the ballast: %w", err), os.Remove(d.Path()))
	}
	return nil
}

// Refusal refuses a change on a leader whose disk is full; nil: there is room. A change that
// frees disk space is accepted as long as the log has any room, that of the ballast included.
func (d *Disk) Refusal(leader string, freesDisk bool) *clusterpb.Refusal {
	if !d.Full() || freesDisk && d.Left()+d.Missing() >= lastBytes {
		return nil
	}
	return state.LimitReached("", "%s leads, and %s; make room there, for example by a shorter retention, or hand over to a node with room: muster cluster transfer-leader", leader, d.Shortage())
}

// Run tends the ballast until ctx ends.
func (d *Disk) Run(ctx context.Context, interval time.Duration, log *slog.Logger) {
	tend := func() {
		if err := d.Tend(); err != nil {
			log.Error("raft's disk", "err", err)
		}
	}
	tend()
	timing.Every(ctx, interval, tend)
}
