// Package durable changes files and directories atomically: after a process crash or a power
// failure, they are in either the old state or the new state.
package durable

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// MinFree is the default disk space, in bytes, that a node keeps free. Below it the node refuses
// samples, so that it can still compact its existing samples into blocks.
const MinFree = 256 << 20

// RemovedSuffix is appended to the name of a directory while RemoveDir deletes it. After a crash,
// the next start must delete such directories.
const RemovedSuffix = ".gone"

// WriteFile atomically replaces the content of a file and sets its mode to 0600. A crash may leave
// <path>.tmp behind, which the next call overwrites. Concurrent calls for the same path are
// serialized.
func WriteFile(path string, content []byte) error {
	return Replace(path, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// Replace is like WriteFile, but lets the given function stream the content.
func Replace(path string, write func(io.Writer) error) error {
	defer lock(path)()
	tmp, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return ReplaceBy(tmp, path, write)
}

// writers maps each path that is being written to a channel, which is closed when the write ends.
var writers sync.Map

// lock acquires the exclusive right to write path within this process.
func lock(path string) (unlock func()) {
	done := make(chan struct{})
	for {
		other, busy := writers.LoadOrStore(path, done)
		if !busy {
			return func() {
				writers.Delete(path)
				close(done)
			}
		}
		<-other.(chan struct{})
	}
}

// ReplaceBy is like Replace, but uses the caller's temporary file, which must be on the same
// file system as path. It closes the temporary file, and removes it on error.
func ReplaceBy(tmp *os.File, path string, write func(io.Writer) error) error {
	err := write(tmp)
	if err == nil {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), path)
	}
	if err != nil {
		_ = os.Remove(tmp.Name()) // best effort; the original error is more useful
		return err
	}
	return Sync(filepath.Dir(path))
}

// WriteJSON atomically replaces the content of a file with the JSON encoding of v.
func WriteJSON(path string, v any) error {
	content, err := json.Marshal(v)
	if err == nil {
		err = WriteFile(path, content)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", filepath.Base(path), err)
	}
	return nil
}

// ReadJSON decodes a JSON file written by WriteJSON.
func ReadJSON(path string, into any) error {
	content, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(content, into)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", filepath.Base(path), err)
	}
	return nil
}

// Sync fsyncs a file or directory. Creating, renaming or removing a file is durable only after its
// directory has been fsynced.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// MakeDir durably creates a directory with mode 0700, unless it already exists.
func MakeDir(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = Sync(filepath.Dir(dir))
	}
	if err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	return nil
}

// RemoveDir removes a directory if it exists. It renames the directory first, so that after a crash
// a partly deleted directory is not mistaken for a complete directory.
func RemoveDir(dir string) error {
	err := os.Rename(dir, dir+RemovedSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", filepath.Base(dir), err)
	}
	return os.RemoveAll(dir + RemovedSuffix)
}
