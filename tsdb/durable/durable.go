// Package durable changes files and directories so that a crash of the process or of the
// machine leaves them as they were before or as they are after, and nothing between.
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

// MinFree is how many bytes of its disk a node keeps free by default: with less it takes no
// samples, so that what it has already can still be written to blocks.
const MinFree = 256 << 20

// RemovedSuffix ends the name of a directory that RemoveDir has not removed completely. The
// next start has to remove it.
const RemovedSuffix = ".gone"

// WriteFile replaces the content of a file, and its mode by 0600. A crash may leave
// `<path>.tmp`, which the next call overwrites. Concurrent calls for one path take turns.
func WriteFile(path string, content []byte) error {
	return Replace(path, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// Replace is WriteFile for content that is written piece by piece.
func Replace(path string, write func(io.Writer) error) error {
	defer lock(path)()
	tmp, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return ReplaceBy(tmp, path, write)
}

// writers has a channel for each path that is being written. It is closed when the write ends.
var writers sync.Map

// lock waits until no other goroutine writes a path.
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

// ReplaceBy is Replace through a temporary file of the caller's, which has to be in the
// same directory. It closes the file, and removes it after an error.
func ReplaceBy(tmp *os.File, path string, write func(io.Writer) error) error {
	err := write(tmp)
	if err == nil {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), path)
	}
	if err != nil {
		_ = os.Remove(tmp.Name()) // the first error says more
		return err
	}
	return Sync(filepath.Dir(path))
}

// WriteJSON replaces the content of a file by v as JSON.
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

// ReadJSON reads what WriteJSON has written.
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

// Sync writes a file to the disk, or the names in a directory: a file that was created,
// renamed or removed is so after a crash only if its directory was synced.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// MakeDir makes a directory of mode 0700, unless it is there.
func MakeDir(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = Sync(filepath.Dir(dir))
	}
	if err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	return nil
}

// RemoveDir removes a directory, if it is there. It renames it first, so that after a crash
// nobody takes half of it for the whole.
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
