package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// storeRecord keeps a copy of the store ID outside the disk that holds the data directory: in
// /disk.store/muster for /disk/muster. If the disk is not mounted, the directory is empty, and the
// record reveals that it should not be. Without the record, the node would start as if it had lost
// its samples. No record is kept if the directory is on the root file system.
type storeRecord struct {
	dir      string // the data directory
	deviceOf func(path string) (uint64, error)
}

func newStoreRecord(dir string) (storeRecord, error) {
	abs, err := filepath.Abs(dir)
	return storeRecord{abs, deviceOf}, err
}

func deviceOf(path string) (uint64, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, errors.New("cannot determine the device of a directory on this system")
	}
	return uint64(stat.Dev), nil //nolint:unconvert // Dev has a different type on some systems
}

// file returns the path of the file that keeps a copy of the store ID, given the mount point of the
// data disk.
func (r storeRecord) file(mount string) string {
	rest := strings.TrimPrefix(strings.TrimPrefix(r.dir, mount), "/")
	if rest == "" {
		rest = "store_id"
	}
	return filepath.Join(mount+".store", url.PathEscape(rest))
}

// CheckMounted returns an error if the recorded store is missing from the data directory because
// its disk is not mounted.
func (r storeRecord) CheckMounted() error {
	has, err := os.ReadFile(filepath.Join(r.dir, "store_id"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for at := r.dir; at != filepath.Dir(at); at = filepath.Dir(at) {
		wanted, err := os.ReadFile(r.file(at))
		if err != nil || string(wanted) == string(has) || r.isMount(at) { // a mounted disk with a different store ID has replaced the old disk, which is allowed
			continue
		}
		return fmt.Errorf("store %s is missing from %s: is the disk mounted at %s? If the disk is permanently lost, remove %s and start again",
			strings.TrimSpace(string(wanted)), r.dir, at, r.file(at))
	}
	return nil
}

// isMount reports whether a directory is a mount point.
func (r storeRecord) isMount(dir string) bool {
	here, err := r.deviceOf(dir)
	above, aboveErr := r.deviceOf(filepath.Dir(dir))
	return err == nil && aboveErr == nil && here != above
}

// Save writes a copy of the store ID outside the data disk, unless the data directory is on the
// root file system.
func (r storeRecord) Save(id [16]byte) error {
	at := r.dir
	for at != filepath.Dir(at) && !r.isMount(at) {
		at = filepath.Dir(at)
	}
	if at == filepath.Dir(at) {
		return nil
	}
	text := fmt.Appendf(nil, "%x\n", id)
	if old, err := os.ReadFile(r.file(at)); err == nil && string(old) == string(text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(r.file(at)), 0o700); err != nil {
		return err
	}
	return durable.WriteFile(r.file(at), text)
}
