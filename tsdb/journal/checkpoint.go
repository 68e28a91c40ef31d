package journal

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// SyncAll fsyncs the logs of the open sources, and returns the sources for which that has succeeded.
type SyncAll func() map[*Source]bool

// Open finds the files of earlier processes. The next checkpoint writes their records back.
func (j *Journal) Open() error {
	entries, err := os.ReadDir(j.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list the journal: %w", err)
	}
	j.writing <- struct{}{}
	defer func() { <-j.writing }()
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, entry := range entries {
		f := &file{path: filepath.Join(j.dir, entry.Name())}
		if _, err := fmt.Sscanf(entry.Name(), nameFormat, &f.number, &f.since); err == nil {
			j.files = append(j.files, f)
			j.number = max(j.number, f.number)
		}
	}
	slices.SortFunc(j.files, func(a, b *file) int { return cmp.Compare(a.number, b.number) })
	return nil
}

// Close ends the rounds and empties the journal.
func (j *Journal) Close(syncAll SyncAll) error {
	j.mu.Lock()
	j.closed = true
	j.mu.Unlock()
	j.rounds.Wait()
	return j.Checkpoint(syncAll)
}

// Newest returns the number of the newest file that may have bytes of a source, or 0.
func (j *Journal) Newest(source string) (number uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, f := range j.files {
		if f.mayHave(source) {
			number = f.number
		}
	}
	return number
}

// Removed reports whether all files up to a number are durably removed.
func (j *Journal) Removed(number uint64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.files) == 0 || j.files[0].number > number
}

// Release removes all bytes of a closed source from the journal, by a checkpoint if there are any. Until then, its
// segments may be removed, but not changed or replaced.
func (j *Journal) Release(source string, syncAll SyncAll) error {
	newest := j.Newest(source)
	if j.Removed(newest) {
		return nil
	}
	j.checkpointing <- struct{}{}
	defer func() { <-j.checkpointing }()
	if j.Removed(newest) {
		return nil
	}
	return j.checkpoint(syncAll)
}

// Checkpoint makes the journal's bytes durable in the segments, and removes its files. Rounds continue in a new file.
func (j *Journal) Checkpoint(syncAll SyncAll) error {
	j.checkpointing <- struct{}{}
	defer func() { <-j.checkpointing }()
	return j.checkpoint(syncAll)
}

func (j *Journal) checkpoint(syncAll SyncAll) error {
	j.writing <- struct{}{}
	_ = j.seal() // every acknowledged batch is already synced
	select {
	case <-j.halfFull:
	default:
	}
	j.mu.Lock()
	sealed := slices.Clone(j.files)
	j.mu.Unlock()
	<-j.writing
	synced := syncAll()
	for _, f := range sealed {
		err := j.restore(f, synced)
		if err == nil {
			f.restored = true
			err = j.remove(f)
		}
		if err != nil {
			return fmt.Errorf("checkpoint the journal: %w", err)
		}
	}
	if len(sealed) > 0 {
		j.mu.Lock()
		j.failed = false
		j.mu.Unlock()
	}
	return nil
}

// remove durably removes the oldest file.
func (j *Journal) remove(f *file) error {
	defer j.cfg.Pending.Begin()()
	if err := os.Remove(f.path); err != nil && !isMissing(err) {
		return err
	}
	if err := durable.Sync(j.dir); err != nil && !isMissing(err) {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.files = slices.Delete(j.files, 0, 1)
	return nil
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// retriable lists the errors that imply no damage: a lack of space, file descriptors, memory or write access.
var retriable = []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EROFS, fs.ErrPermission}

func isRetriable(err error) bool {
	return slices.ContainsFunc(retriable, func(cause error) bool { return errors.Is(err, cause) })
}

// restore writes a file's records back and fsyncs their segments, except for the sources that are synced. It writes
// bytes that a segment appears to have, because after a failed fsync they may be only in memory.
//
// It returns a retriable error, so that a later checkpoint tries again. Other failures are recorded as losses, because
// one broken segment must not keep all sources from being released.
func (j *Journal) restore(f *file, synced map[*Source]bool) error {
	unsynced := map[string]bool{}
	for name, s := range f.sources {
		if !synced[s] && !s.synced.Load() {
			unsynced[name] = true
		}
	}
	if f.restored || f.sources != nil && (len(unsynced) == 0 || f.out == nil) {
		return nil
	}
	written := map[string]bool{}
	failures := map[string]error{} // by source
	failures[""] = f.read(func(r record) {
		source := sourceOf(r.name)
		if failures[source] == nil && (f.sources == nil || unsynced[source]) {
			failures[source] = j.writeBack(r)
			written[r.name] = true
		}
	})
	for name := range written {
		source := sourceOf(name)
		failures[source] = cmp.Or(failures[source], j.syncSegment(name))
	}
	for _, err := range failures {
		if isRetriable(err) {
			return err
		}
	}
	for source, err := range failures {
		if err == nil {
			continue
		}
		if err := j.cfg.Lost(source, f.since, err); err != nil {
			return err
		}
	}
	return nil
}

func sourceOf(segment string) string {
	source, _, _ := strings.Cut(segment, "/")
	return source
}

// writeBack writes a record into its segment, unless that is missing or lacks the anchor.
func (j *Journal) writeBack(r record) error {
	defer j.cfg.Pending.Begin()()
	segment, err := os.OpenFile(filepath.Join(j.cfg.Dir, r.name), os.O_RDWR, 0)
	if isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	anchor := make([]byte, len(r.anchor))
	_, err = segment.ReadAt(anchor, r.offset-int64(len(anchor)))
	if errors.Is(err, io.EOF) {
		err = nil
	} else if err == nil && bytes.Equal(anchor, r.anchor) {
		_, err = segment.WriteAt(r.data, r.offset)
	}
	return errors.Join(err, segment.Close())
}

func (j *Journal) syncSegment(name string) error {
	defer j.cfg.Pending.Begin()()
	fsync := durable.Sync
	if j.cfg.Fsync != nil {
		fsync = j.cfg.Fsync
	}
	if err := fsync(filepath.Join(j.cfg.Dir, name)); !isMissing(err) {
		return err
	}
	return nil
}
