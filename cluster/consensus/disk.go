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
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Free space thresholds that protect Raft from a full disk. Raft panics if it cannot write its
// term, and holds repeated elections if it cannot write its log.
const (
	// ballastBytes is the size of the ballast, a file that is deleted when the disk fills up to
	// free space for Raft's term, vote and log.
	ballastBytes = 64 << 20
	// TightBytes is the free space below which a leader transfers leadership to a voter with more space.
	// With more free space than this, a deleted ballast file is recreated.
	TightBytes = 256 << 20
	// FullBytes is the free space below which a leader refuses changes.
	FullBytes = 64 << 20
	// lowBytes is the free space below which the ballast file is deleted and the node is not ready.
	lowBytes = 16 << 20
	// minFreeBytes is the free space below which even a change that frees disk space is refused.
	minFreeBytes = 1 << 20
)

// Disk monitors the free space in Raft's directory and maintains the ballast file there.
type Disk struct {
	dir          string
	BallastBytes int64 // size of the file that reserves disk space for Raft; 0 disables it
	// Free space thresholds. Tests with a small disk override the defaults.
	TightBytes, FullBytes, LowBytes int64
	// FreeBytes returns the free space in a directory's file system.
	FreeBytes func(dir string) (int64, error)

	space durable.Reading[*Space]
	mu    sync.Mutex // serializes creating and deleting the file that reserves disk space
}

// NewDisk returns a Disk for dir. The ballast parameter is the size in bytes of the file that
// reserves disk space: 0 selects the default, and a negative value disables the file.
func NewDisk(dir string, ballast int64) *Disk {
	return &Disk{dir: dir, BallastBytes: max(cmp.Or(ballast, ballastBytes), 0), TightBytes: TightBytes, FullBytes: FullBytes, LowBytes: lowBytes, FreeBytes: FreeBytes}
}

// FreeBytes returns the number of bytes available in dir's file system.
func FreeBytes(dir string) (int64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("get free space of %s: %w", dir, err)
	}
	return int64(st.Bavail) * int64(st.Bsize), nil //nolint:unconvert // types differ between systems
}

// Path returns the path of the ballast file.
func (d *Disk) Path() string { return filepath.Join(d.dir, "ballast") }

// Left returns the free disk space in bytes, minus the space needed to recreate the ballast file
// (Raft's space reserve) if it was deleted. If the free space cannot be determined, it is assumed
// to be sufficient.
func (d *Disk) Left() int64 {
	free, err := d.FreeBytes(d.dir)
	if err != nil {
		return d.TightBytes
	}
	return free - d.Missing()
}

// Missing returns how many bytes of the ballast file are not allocated on disk.
func (d *Disk) Missing() int64 {
	st, err := os.Stat(d.Path())
	if err != nil {
		return d.BallastBytes
	}
	return max(d.BallastBytes-st.Size(), 0)
}

// Space is a measurement of Raft's disk.
type Space struct {
	// Left and Missing are the results of the Disk's methods, but are not negative.
	Left, Missing int64
	// Shortage is empty unless the disk is Low.
	Shortage string
}

// Space returns the latest measurement. It does not block while the disk hangs.
func (d *Disk) Space() Space {
	latest := d.space.Get(func() *Space {
		left := d.Left()
		s := &Space{Left: max(left, 0), Missing: d.Missing()}
		if left < d.LowBytes {
			s.Shortage = d.shortage(left)
		}
		return s
	})
	return *cmp.Or(latest, &Space{Left: d.TightBytes})
}

// Full reports whether the disk is so full that a leader must refuse changes.
func (d *Disk) Full() bool { return d.Left() < d.FullBytes }

// Low reports whether there is barely enough space for Raft's term, vote and log.
func (d *Disk) Low() bool { return d.Left() < d.LowBytes }

// Shortage describes the free and the required disk space for an error message.
func (d *Disk) Shortage() string { return d.shortage(d.Left()) }

func (d *Disk) shortage(left int64) string {
	return fmt.Sprintf("the disk of %s is nearly full: %s left, %s needed", d.dir, Mebibytes(left), Mebibytes(d.FullBytes))
}

// Mebibytes formats a byte count in MiB.
func Mebibytes(n int64) string {
	return fmt.Sprintf("%.1f MiB", float64(max(n, 0))/(1<<20))
}

// Tend deletes the ballast file if the disk is full, and recreates it when there is space.
func (d *Disk) Tend() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	left := d.Left()
	switch missing := d.Missing(); {
	case d.BallastBytes == 0:
		return nil
	case missing == 0 && left < d.LowBytes:
		if err := os.Remove(d.Path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete the ballast file: %w", err)
		}
		return fmt.Errorf("%s: the ballast file of %s was deleted; free up disk space", d.Shortage(), Mebibytes(d.BallastBytes))
	case missing > 0 && left >= d.TightBytes:
		return d.createBallast()
	}
	return nil
}

// createBallast creates the ballast file and allocates its blocks.
func (d *Disk) createBallast() error {
	f, err := os.OpenFile(d.Path(), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("create the ballast file: %w", err)
	}
	err = allocate(f, d.BallastBytes)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("create the ballast file: %w", err), os.Remove(d.Path()))
	}
	return nil
}

// Refusal returns a refusal if the leader's disk is too full for a change, and nil otherwise. A
// change that frees disk space is accepted as long as the Raft log has any space left, counting the
// space gained by deleting the ballast file.
func (d *Disk) Refusal(leader string, freesDisk bool) *clusterpb.Refusal {
	if !d.Full() || freesDisk && d.Left()+d.Missing() >= minFreeBytes {
		return nil
	}
	return state.LimitReached("", "%s is the leader, and %s; free up space there, for example with a shorter retention, or transfer leadership to a node with free space: muster cluster transfer-leader", leader, d.Shortage())
}

// Run checks the free disk space once per interval, and deletes or recreates the ballast file as
// needed, until ctx is done.
func (d *Disk) Run(ctx context.Context, interval time.Duration, log *slog.Logger) {
	tend := func() {
		if err := d.Tend(); err != nil {
			log.Error("raft disk check failed", "err", err)
		}
	}
	tend()
	timing.Every(ctx, interval, tend)
}
