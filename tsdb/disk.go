package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
)

// disk knows whether the disk of a directory accepts writes. After an error a file system
// becomes read-only, and may say so only when it refuses a write (ext4, since Linux 6.15).
type disk struct {
	dir string

	mu  sync.Mutex
	err error // of the last probe
}

var errDiskFailed = errors.New("the disk refuses writes: see the kernel log, repair the disk and mount it again")

// probe asks the disk, and may wait for it.
func (d *disk) probe() error {
	err := openToWrite(filepath.Join(d.dir, runName))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
	return err
}

// last is the result of the last probe. It never waits.
func (d *disk) last() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// openToWrite opens an existing file for writing, and returns an error only if the disk is
// the reason that it cannot.
func openToWrite(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		err = f.Close()
	}
	for _, broken := range []syscall.Errno{syscall.EROFS, syscall.EIO, syscall.EUCLEAN} {
		if errors.Is(err, broken) {
			return fmt.Errorf("%w: %w", errDiskFailed, broken)
		}
	}
	return nil
}

// checkDisk says why the TSDB may not write to dir now: the disk refused the last write, or
// Limits.Check has a reason. The TSDB ends the process if it cannot write a full chunk.
// checkDisk never waits, because it uses the result of the last probe.
func (c *Config) checkDisk(dir string, reserve int64) error {
	if err := c.disk.last(); err != nil {
		return err
	}
	return c.Limits.Check(dir, reserve)
}

// probeDisk is checkDisk after a new probe, for those who write chunks or close what they
// have to open again.
func (c *Config) probeDisk(dir string, reserve int64) error {
	if err := c.disk.probe(); err != nil {
		return err
	}
	return c.checkDisk(dir, reserve)
}
