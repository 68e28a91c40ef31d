package journal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// bed is a journal whose sources are plain files.
type bed struct {
	*Journal
	t   *testing.T
	cfg Config

	mu     sync.Mutex
	fail   func(path string) error // result of the journal's syncs; may be nil
	rounds int
	lost   []string
}

func newBed(t *testing.T, maxBytes int64) *bed {
	b := &bed{t: t}
	b.cfg = Config{Dir: t.TempDir(), MaxBytes: maxBytes, Pending: &durable.Pending{}, LastSync: func() int64 { return 77 }}
	b.cfg.Fsync = func(path string) error {
		if b.fail == nil {
			return nil
		}
		return b.fail(path)
	}
	b.cfg.Synced = func(error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.rounds++
	}
	b.cfg.Lost = func(source string, since int64, _ error) error {
		b.lost = append(b.lost, fmt.Sprint(source, "@", since))
		return nil
	}
	b.Journal = New(b.cfg)
	return b
}

func syncNone() map[*Source]bool { return nil }

// restart replaces the journal without closing it, and replays its files.
func (b *bed) restart() error {
	require.NoError(b.t, b.seal())
	b.Journal = New(b.cfg)
	require.NoError(b.t, b.Open())
	return b.Checkpoint(syncNone)
}

func (b *bed) paths() []string {
	all, err := filepath.Glob(filepath.Join(b.dir, "*"))
	require.NoError(b.t, err)
	return all
}

// wal is a source with one log.
type wal struct {
	*Source
	b       *bed
	segment string
	fsyncs  int
	synced  string // content of the segment at the last fsync
}

// newWAL returns a source whose first bytes are fsynced.
func (b *bed) newWAL(name string) *wal {
	w := &wal{b: b, segment: filepath.Join(b.cfg.Dir, name, "wal", "00000000")}
	w.Source = NewSource(filepath.Join(b.cfg.Dir, name), w)
	require.NoError(b.t, os.MkdirAll(filepath.Dir(w.segment), 0o700))
	require.NoError(b.t, w.commit(name+":"))
	require.Equal(b.t, 1, w.fsyncs)
	return w
}

func (w *wal) Names() []string { return []string{"wal"} }

func (w *wal) Fsync(context.Context) error {
	w.fsyncs++
	w.synced = w.content()
	return nil
}

func (w *wal) content() string {
	content, err := os.ReadFile(w.segment)
	assert.NoError(w.b.t, err)
	return string(content)
}

func (w *wal) write(text string) {
	f, err := os.OpenFile(w.segment, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	assert.NoError(w.b.t, err)
	defer f.Close()
	_, err = f.WriteString(text)
	assert.NoError(w.b.t, err)
}

func (w *wal) commit(text string) error {
	w.write(text)
	return w.b.Commit(w.b.t.Context(), w.Source)
}

func (w *wal) replace(content string) {
	require.NoError(w.b.t, os.WriteFile(w.segment, []byte(content), 0o600))
}

func (w *wal) losePower() { w.replace(w.synced) }

func TestAReplayRestoresCommittedBytes(t *testing.T) {
	b := newBed(t, 0)
	small, large := b.newWAL("small"), b.newWAL("large")
	long := strings.Repeat("0123456789", 30_000)
	for range 3 {
		require.NoError(t, small.commit("x"))
		require.NoError(t, large.commit(long))
	}
	small.write("unacknowledged")
	small.losePower()
	large.replace(large.synced + strings.Repeat("\x00", 1000)) // the size was durable, but not the data
	require.NoError(t, b.restart())
	require.Equal(t, "small:xxx", small.content())
	require.Equal(t, "large:"+long+long+long, large.content())
	require.Equal(t, 2, small.fsyncs+large.fsyncs)
	require.Empty(t, b.paths())
	require.Empty(t, b.lost)
}

func TestAReplayChangesOnlyTheSegmentThatWasJournalled(t *testing.T) {
	b := newBed(t, 0)
	deleted, emptied, replaced := b.newWAL("deleted"), b.newWAL("emptied"), b.newWAL("replaced")
	for _, w := range []*wal{deleted, emptied, replaced} {
		require.NoError(t, w.commit("old"))
	}
	require.NoError(t, os.Remove(deleted.segment))
	emptied.replace("")
	replaced.replace("a segment from a backup")
	require.NoError(t, b.restart())
	require.NoFileExists(t, deleted.segment)
	require.Empty(t, emptied.content())
	require.Equal(t, "a segment from a backup", replaced.content())
	require.Empty(t, b.lost)
}

func TestATornBatchIsIgnoredAndEarlierDamageIsALoss(t *testing.T) {
	b := newBed(t, 0)
	w := b.newWAL("a")
	require.NoError(t, w.commit("one"))
	first := int(b.current.used)
	require.NoError(t, w.commit("two"))
	second, path := int(b.current.used), b.current.path
	intact, err := os.ReadFile(path)
	require.NoError(t, err)
	replay := func(content []byte) (string, []string) {
		b.lost = nil
		w.losePower()
		require.NoError(t, os.WriteFile(path, content, 0o600))
		require.NoError(t, b.restart())
		return w.content(), b.lost
	}
	for at := range second {
		changed := bytes.Clone(intact[:second+100])
		changed[at] ^= 0x80
		content, lost := replay(changed)
		if at < first {
			require.Equal(t, "a:", content)
			require.Equal(t, []string{"@77"}, lost, "byte %d", at)
			continue
		}
		require.Equal(t, "a:one", content)
		require.Empty(t, lost)
		content, lost = replay(intact[:at])
		require.Equal(t, "a:one", content)
		require.Empty(t, lost)
	}
}

func TestTheFirstBytesOfASegmentAreFsynced(t *testing.T) {
	b := newBed(t, 0)
	w := b.newWAL("a")
	require.NoError(t, w.commit(strings.Repeat("x", pageBytes-len("a:"))))
	require.Equal(t, 1, w.fsyncs, "a full page does not end the segment")
	w.segment = filepath.Join(filepath.Dir(w.segment), "00000001")
	require.NoError(t, w.commit(""))
	require.NoError(t, w.commit("first"))
	require.NoError(t, w.commit("second"))
	require.Equal(t, "first", w.synced)
	w.losePower()
	require.NoError(t, b.restart())
	require.Equal(t, "firstsecond", w.content())
}

func TestOverlappingWritesShareRoundsAndALoneWriterNeverPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBed(t, 0)
		lone, began := b.newWAL("lone"), time.Now()
		for range 5 {
			require.NoError(t, lone.commit("x"))
		}
		require.Zero(t, time.Since(began))
		b.rounds = 0
		b.fail = func(string) error {
			time.Sleep(time.Millisecond)
			return nil
		}
		var writers sync.WaitGroup
		for i := range 20 {
			w := b.newWAL(fmt.Sprint("w", i))
			writers.Go(func() {
				for time.Since(began) < 10*roundInterval {
					assert.NoError(t, w.commit("x"))
				}
			})
		}
		writers.Wait()
		require.InDelta(t, 12, b.rounds, 2)
		require.NoError(t, b.Close(syncNone))
	})
}

func TestAFailedRoundFailsOnlyItsOwnWrites(t *testing.T) {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		b := newBed(t, 0)
		w := b.newWAL("a")
		require.NoError(t, w.commit("before,"))
		broken := b.current.path
		b.fail = func(path string) error {
			if path == broken {
				return cause
			}
			return nil
		}
		require.ErrorIs(t, w.commit("failed,"), cause)
		require.NoError(t, w.commit("fsynced,"))
		require.NoError(t, b.Checkpoint(syncNone))
		require.NoError(t, w.commit("journalled"))
		require.Equal(t, "a:before,failed,fsynced,", w.synced)
		w.losePower()
		require.NoError(t, b.restart())
		require.Equal(t, "a:before,failed,fsynced,journalled", w.content())
	}
}

func TestAJournalThatCannotBeCreatedFailsOneRoundPerCheckpoint(t *testing.T) {
	b := newBed(t, 0)
	w := b.newWAL("a")
	require.NoError(t, os.WriteFile(b.dir, nil, 0o600))
	require.ErrorIs(t, w.commit("x"), syscall.ENOTDIR)
	require.NoError(t, w.commit("x"))
	require.NoError(t, os.Remove(b.dir))
	require.NoError(t, b.Checkpoint(syncNone))
	require.NoError(t, w.commit("x"))
	require.Len(t, b.paths(), 1)
	require.Empty(t, b.lost)
}

func TestAFullJournalAsksForACheckpointAndStopsGrowing(t *testing.T) {
	const limit = 1 << 20
	b := newBed(t, limit)
	w := b.newWAL("a")
	require.NoError(t, w.commit("x"))
	require.Empty(t, b.HalfFull())
	for range 30 {
		require.NoError(t, w.commit(strings.Repeat("x", limit/10)))
	}
	require.Len(t, b.HalfFull(), 1)
	require.Equal(t, w.content(), w.synced)
	require.Less(t, b.current.used, int64(limit))
	require.NoError(t, b.Checkpoint(func() map[*Source]bool { return map[*Source]bool{w.Source: true} }))
	require.Empty(t, b.HalfFull())
	require.NoError(t, w.commit("y"))
	require.NotEqual(t, w.content(), w.synced)
}

func TestACheckpointKeepsLaterBytesAndRewritesUnsyncedSources(t *testing.T) {
	b := newBed(t, 0)
	synced, failed := b.newWAL("synced"), b.newWAL("failed")
	require.NoError(t, synced.commit("old,"))
	require.NoError(t, failed.commit("dropped"))
	var rewritten []string
	require.NoError(t, b.Checkpoint(func() map[*Source]bool {
		require.NoError(t, synced.Fsync(t.Context()))
		require.NoError(t, synced.commit("new"))
		failed.losePower()
		b.fail = func(path string) error {
			rewritten = append(rewritten, path)
			return nil
		}
		return map[*Source]bool{synced.Source: true}
	}))
	require.Equal(t, []string{failed.segment}, rewritten)
	require.Equal(t, "failed:dropped", failed.content())
	synced.losePower()
	require.NoError(t, b.restart())
	require.Equal(t, "synced:old,new", synced.content())
}

func TestAReplayWaitsForDiskSpaceButNotForABrokenSegment(t *testing.T) {
	b := newBed(t, 0)
	broken, intact := b.newWAL("broken"), b.newWAL("intact")
	require.NoError(t, broken.commit("x"))
	require.NoError(t, intact.commit("x"))
	cause := syscall.ENOSPC
	b.fail = func(path string) error {
		if path == broken.segment {
			return cause
		}
		return nil
	}
	require.ErrorIs(t, b.restart(), syscall.ENOSPC)
	require.ErrorIs(t, b.Release("intact", syncNone), syscall.ENOSPC)
	require.Empty(t, b.lost)
	cause = syscall.EIO
	intact.losePower()
	require.NoError(t, b.Release("intact", syncNone))
	require.Equal(t, "intact:x", intact.content())
	require.Equal(t, []string{"broken@77"}, b.lost)
	require.Empty(t, b.paths())
}

// A removal fails after its file is gone if the directory cannot be fsynced.
func TestARepeatedRemovalOfAFileIsNoLoss(t *testing.T) {
	b := newBed(t, 0)
	w := b.newWAL("a")
	require.NoError(t, w.commit("x"))
	path := b.paths()[0]
	b.fail = func(string) error {
		return errors.Join(os.Remove(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700))
	}
	require.Error(t, b.restart())
	require.NoError(t, os.RemoveAll(path))
	require.NoError(t, b.Release("a", syncNone))
	require.Empty(t, b.lost)
}

func TestAReleasedSourceHasNoBytesInTheJournal(t *testing.T) {
	b := newBed(t, 0)
	w, other := b.newWAL("a"), b.newWAL("other")
	require.NoError(t, w.commit("secret"))
	w.Close()
	require.NoError(t, b.Release("a", syncNone))
	require.Empty(t, b.paths())
	require.NoError(t, w.commit("late"))
	require.NoError(t, other.commit("x"))
	require.Zero(t, b.Newest("a"))
	require.NoError(t, b.Release("a", syncNone))
	require.Len(t, b.paths(), 1, "a source without records needs no checkpoint")
}
