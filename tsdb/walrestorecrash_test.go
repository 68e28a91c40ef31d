package tsdb

import (
	"log/slog"
	"os"
	"regexp"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// compactionStepLog calls its function for each log line that follows a step of a compaction.
type compactionStepLog func()

var compactionStepLine = regexp.MustCompile(`write block|checkpoint complete|head window compacted|out-of-order compaction completed`)

func (f compactionStepLog) Write(line []byte) (int, error) {
	if compactionStepLine.Match(line) {
		f()
	}
	return len(line), nil
}

// crash is like restart, but opens the files as they were before the DB was closed.
func (b *evictionBed) crash(upgrade bool) {
	image := b.t.TempDir()
	require.NoError(b.t, os.CopyFS(image, os.DirFS(b.cfg.Dir)))
	closeDB(b.t, b.db)
	require.NoError(b.t, os.RemoveAll(b.cfg.Dir))
	require.NoError(b.t, os.Rename(image, b.cfg.Dir))
	if upgrade {
		b.downgradeManifest()
	}
	b.db = reopenDB(b.t, b.cfg)
	require.Empty(b.t, b.db.Status(acme).Gaps)
}

// imagesOfUpgrade opens the closed DB as after an upgrade, and returns copies of its directory from each fsync of a
// log segment and each step of a compaction.
func (b *evictionBed) imagesOfUpgrade() (images []string) {
	var mu sync.Mutex
	opened := false
	snapshot := func() {
		mu.Lock()
		defer mu.Unlock()
		if !opened {
			images = append(images, b.t.TempDir())
			assert.NoError(b.t, os.CopyFS(images[len(images)-1], os.DirFS(b.cfg.Dir)))
		}
	}
	cfg := b.cfg
	cfg.Fsync = func(string) error { snapshot(); return nil }
	cfg.Log = slog.New(slog.NewTextHandler(compactionStepLog(snapshot), &slog.HandlerOptions{Level: slog.LevelDebug}))
	b.downgradeManifest()
	b.db = reopenDB(b.t, cfg)
	b.requireAll()
	mu.Lock()
	opened = true
	mu.Unlock()
	closeDB(b.t, b.db)
	return images
}

func TestACrashDuringTheRestorationLosesNothing(t *testing.T) {
	testkit.Long(t)
	for name, fault := range map[string]func(*evictionBed){
		"late tombstone": func(b *evictionBed) {
			b.dropped.Store(new(func() { b.write(2000) }))
			b.evictUnguarded()
			b.write(3001, 4000, 500, -10_000_000)
		},
		"exemplar": func(b *evictionBed) {
			b.addExemplar()
			b.evictUnguarded()
			for offset := int64(500); offset < 600; offset += 2 { // more than one out-of-order chunk
				b.write(offset)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newEvictionBed(t)
			fault(b)
			for range 3 { // enough segments for a checkpoint
				b.restart(false)
			}
			require.Less(t, len(heldReadings(t, b.db, "m")), len(b.want))
			closeDB(t, b.db)
			images := b.imagesOfUpgrade()
			require.NotEmpty(t, images)
			for i, dir := range images {
				t.Logf("image %d of %d", i+1, len(images))
				b.cfg.Dir = dir
				b.db = reopenDB(t, b.cfg)
				b.requireAll()
				b.restart(false)
				b.requireAll()
				closeDB(t, b.db)
			}
		})
	}
}
