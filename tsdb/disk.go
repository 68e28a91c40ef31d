package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// disk tracks whether the file system of a directory accepts writes. After an I/O error a file
// system becomes read-only, and may reveal that only by rejecting a write (ext4 since Linux 6.15).
type disk struct {
	dir     string
	pending durable.Pending
	refusal durable.Reading[error]

	mu  sync.Mutex
	err error // result of the last check that the disk accepts writes
}

var errDiskFailed = errors.New("the disk refuses writes: check the kernel log, then repair and remount the disk")

// probe checks whether the disk accepts writes. It may block on disk I/O.
func (d *disk) probe() error {
	defer d.pending.Begin()()
	err := openToWrite(filepath.Join(d.dir, runName))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
	return err
}

// last returns the result of the last probe without blocking on the disk.
func (d *disk) last() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// DiskStall returns the age of the oldest unfinished fsync or probe of the disk, or 0.
func (d *DB) DiskStall() time.Duration { return d.cfg.disk.pending.Age() }

// openToWrite opens an existing file for writing. It returns only errors that indicate a failed or
// read-only disk.
func openToWrite(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		err = f.Close()
	}
	for _, broken := range oslimit.DiskErrors {
		if errors.Is(err, broken) {
			return fmt.Errorf("%w: %w", errDiskFailed, broken)
		}
	}
	return nil
}

// checkDisk returns an error if the TSDB must not write to dir now, because the last disk probe
// failed or Limits.Check fails. The TSDB panics if it cannot write a full chunk. checkDisk does not
// probe the disk itself, so it never blocks.
func (c *Config) checkDisk(dir string, reserve int64) error {
	if err := c.disk.last(); err != nil {
		return err
	}
	return c.Limits.Check(dir, reserve)
}

// probeDisk probes the disk and then calls checkDisk. Call it before writing chunks, and before
// closing a TSDB that must be reopened.
func (c *Config) probeDisk(dir string, reserve int64) error {
	if err := c.disk.probe(); err != nil {
		return err
	}
	return c.checkDisk(dir, reserve)
}
