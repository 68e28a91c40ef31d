package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// Dir is a node's data directory, locked while it is open.
type Dir struct {
	path    string
	lock    *os.File
	StoreID [16]byte
}

// Open creates and locks a data directory. It fails if another process uses the directory, or if the
// disk that held it at the previous start is not mounted.
func Open(path string, log *slog.Logger) (*Dir, error) {
	record, err := newStoreRecord(path)
	if err == nil {
		err = record.CheckMounted()
	}
	if err != nil {
		return nil, err
	}
	d, err := openDir(path)
	if err != nil {
		return nil, err
	}
	if err := record.Save(d.StoreID); err != nil {
		log.Debug("failed to record the store ID outside the data disk, an unmounted disk will not be detected", "err", err)
	}
	return d, nil
}

// openDir creates the directory if it is missing, locks it, and reads or creates its store ID.
func openDir(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := checkOwner(path); err != nil {
		return nil, err
	}
	// Ignore permission errors: a mounted volume may belong to another user and grant access
	// through its group.
	if err := os.Chmod(path, 0o700); err != nil && !errors.Is(err, fs.ErrPermission) { //nolint:gosec // a directory needs the execute bit
		return nil, fmt.Errorf("data directory: %w", err)
	}
	lock, err := lockDir(path)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, lock: lock}
	if d.StoreID, err = StoreID(filepath.Join(path, "store_id")); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// Close unlocks the directory.
func (d *Dir) Close() { unlockDir(d.lock) }

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// Join returns the path of a file in the directory.
func (d *Dir) Join(name string) string { return filepath.Join(d.path, name) }

// StoreID reads a store ID, 16 bytes in hex, from the file at path. If the file does not exist, it
// generates an ID and syncs it to disk before any data is stored under that ID.
func StoreID(path string) (id [16]byte, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := rand.Read(id[:]); err != nil {
			return id, err
		}
		return id, durable.WriteFile(path, fmt.Appendf(nil, "%x\n", id))
	}
	if err != nil {
		return id, err
	}
	raw, err := hex.DecodeString(strings.TrimSpace(string(text)))
	if err != nil || len(raw) != len(id) {
		return id, fmt.Errorf("%s does not contain a valid store ID: the data directory is damaged; move it aside and join with --replace", path)
	}
	copy(id[:], raw)
	return id, nil
}

// SaveAddresses writes the listen addresses to addresses.json, where scripts read them.
func (d *Dir) SaveAddresses(addresses any) error {
	b, err := json.MarshalIndent(addresses, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFile(d.Join("addresses.json"), append(b, '\n'))
}

// DiskUsage returns the bytes in use on the directory's file system, and the bytes that an
// unprivileged process can still write to it.
func (d *Dir) DiskUsage() (used, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(d.path, &st); err != nil {
		return 0, 0, err
	}
	size := uint64(st.Bsize) // the type of Bsize differs between operating systems
	return int64((st.Blocks - st.Bfree) * size), int64(st.Bavail * size), nil
}

// Inode returns the inode number of the file with the store's ID, which differs in a copy of the directory, or 0.
func (d *Dir) Inode() uint64 {
	var stat syscall.Stat_t
	if syscall.Stat(d.Join("store_id"), &stat) != nil {
		return 0
	}
	return stat.Ino
}
