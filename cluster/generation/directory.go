package generation

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Config holds the node's settings and callbacks for a Directory.
type Config struct {
	Dir     string
	StoreID [16]byte
	// Process is the random ID of this process, as in Report.process.
	Process uint64
	// Fresh is how long a node counts as live after its last contact. Silence is how long the
	// process with the newest copy of the data directory must be unreachable before an older copy
	// may take its place in the cluster.
	Fresh, Silence time.Duration
	Log            *slog.Logger
	// DeclareGap durably records that this node may be missing samples in the given time range. The
	// recorded range may end later.
	DeclareGap func(since, until time.Time) error
	// FellBack is called when peers know a newer generation than this directory has, which means
	// that it was rolled back.
	FellBack func()
	// Refuse is called when a member reports that the process with the newer copy of the directory
	// is still running.
	Refuse func(toldBy string)
}

// Directory tracks the generation of this node's data directory: a persisted, increasing number
// that peers remember in order to detect a rollback. The generation is a Unix time in milliseconds,
// or higher if the clock was set back.
type Directory struct {
	cfg   Config
	began time.Time

	number    atomic.Uint64 // current durable generation; 0 if it cannot be written, which disables rollback detection
	confirmed atomic.Bool   // whether a peer has confirmed that it recorded the data directory's current generation
	settled   atomic.Bool
	writes    durable.Pending
	back      atomic.Pointer[rollback] // nil unless the directory was rolled back

	mu          sync.Mutex      // guards the fields below
	own, newest *raftdir.Record // this data directory's generation number, and the higher number that peers have seen, if any
	gapDeclared bool            // whether this process has recorded the time range in which it may be missing samples
}

// rollback describes a detected rollback of this data directory.
type rollback struct {
	why   string
	heard time.Time // when this process last learned that a newer copy of its data directory was in use
	// harmless is true if this node is a non-voter, so that it may receive the Raft log
	// despite the rollback.
	harmless atomic.Bool
}

// New returns a Directory. It does not access the disk; see Open.
func New(cfg Config) *Directory { return &Directory{cfg: cfg, began: time.Now()} }

// Open increments the data directory's generation number, unless a rollback is already recorded. If
// the generation files cannot be written, the node runs without rollback detection.
func (g *Directory) Open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	var errs [2]error
	g.own, errs[0] = raftdir.OpenRecord(filepath.Join(g.cfg.Dir, "generation"))
	g.newest, errs[1] = raftdir.OpenRecord(filepath.Join(g.cfg.Dir, "generation.newest"))
	if err := errors.Join(errs[:]...); err != nil {
		g.cfg.Log.Warn("cannot open generation files; a rollback of this data directory will not be detected", "err", err)
		return
	}
	if g.newest.Revision() > g.own.Revision() {
		g.number.Store(g.own.Revision())
		g.markRolledBack()
		return
	}
	g.write(g.own.Revision() + 1)
}

// Number returns the generation to report to peers, or 0 if there is none.
func (g *Directory) Number() uint64 { return g.number.Load() }

// Settled reports whether a leader has accepted this process as the real node, rather than as a
// clone that runs on a copy of its data directory.
func (g *Directory) Settled() bool { return g.settled.Load() }

// Close closes the files.
func (g *Directory) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	var errs []error
	for _, r := range []*raftdir.Record{g.own, g.newest} {
		if r != nil {
			errs = append(errs, r.Close())
		}
	}
	g.own, g.newest = nil, nil
	return errors.Join(errs...)
}

// Rise increases and persists the data directory's generation number, but only if a peer has
// confirmed that it recorded the current number.
func (g *Directory) Rise(now time.Time) {
	if !g.confirmed.Load() || g.back.Load() != nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.write(max(g.number.Load()+1, uint64(max(now.UnixMilli(), 0))))
}

// Stall returns the age of an unfinished write of the generation, or 0.
func (g *Directory) Stall() time.Duration { return g.writes.Age() }

// write persists a generation. The caller holds mu.
func (g *Directory) write(next uint64) {
	if g.own == nil {
		return
	}
	defer g.writes.Begin()()
	if err := g.own.Write(next); err != nil {
		g.cfg.Log.Warn("cannot write the counter that detects a rollback of the data directory", "err", err)
		return
	}
	g.confirmed.Store(false)
	g.number.Store(next)
}

// Hear compares this data directory's generation number with the number that a peer has recorded
// for it, in order to detect a rollback.
func (g *Directory) Hear(k *clusterpb.KnownGeneration, by string) {
	switch {
	case g.number.Load() == 0 || k.GetGeneration() == 0 || !bytes.Equal(k.GetStoreId(), g.cfg.StoreID[:]):
	case g.isNewer(k), g.back.Load() != nil:
		g.isOlder(k, by)
	case k.GetProcess() == g.cfg.Process && (!k.GetDisplaced() || g.declareGap()):
		g.confirmed.Store(true)
	}
}

// isNewer reports whether a peer knows a newer generation than this directory has. Every start
// increments the generation, so a different process with the same generation must have used another
// copy.
func (g *Directory) isNewer(k *clusterpb.KnownGeneration) bool {
	number := g.number.Load()
	if k.GetProcess() == g.cfg.Process {
		return k.GetGeneration() > number // same process ID but a higher generation: the machine was restored from a snapshot that includes its memory
	}
	return k.GetGeneration() >= number || k.GetStarted() >= number && k.GetStartedProcess() != g.cfg.Process
}

// HearLeader is like Hear for a response from the leader, which also decides whether this process
// is the real node or a clone on a copied data directory. The process is accepted without a check
// if the leader knows no generation number, or if this directory has none.
func (g *Directory) HearLeader(k *clusterpb.KnownGeneration, by string) {
	g.settled.Store(k == nil || k.GetProcess() == g.cfg.Process || g.number.Load() == 0)
	g.Hear(k, by)
}

// isOlder records and handles a rollback of this data directory. A rollback applies if the member
// reports a newer generation than the directory has, or if one was detected earlier, even though the
// member no longer knows the newer generation.
func (g *Directory) isOlder(k *clusterpb.KnownGeneration, by string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	newer := g.isNewer(k)
	if g.newest == nil || !newer && g.back.Load() == nil {
		return
	}
	before := g.newest.Revision()
	if err := g.newest.Write(max(k.GetGeneration(), k.GetStarted(), g.number.Load()+1)); err != nil {
		g.cfg.Log.Error("cannot record the rollback of the data directory", "err", err)
	}
	if g.back.Load() == nil {
		g.markRolledBack()
		g.cfg.Log.Error(g.WentBack(), "told_by", by, "next", "no action is needed if this directory was restored on purpose; see docs/recover.md")
	}
	g.tryGap()
	now, silence := time.Now(), time.Duration(k.GetHeardMs())*time.Millisecond
	b, unheard := g.back.Load(), k.GetHeardMs() < 0 || !newer
	if k.GetProcess() == g.cfg.Process { // a snapshot with memory gives this process the original's ID, so the peer's last contact may have been with either one
		unheard = true
		if g.newest.Revision() > before {
			b.heard = now
		}
	}
	switch {
	case !unheard && now.Sub(g.began)-silence > 2*g.cfg.Fresh: // allow for members noticing late that a process has exited
		g.cfg.Refuse(by)
	case !k.GetNoVote():
	case now.Sub(b.heard) >= g.cfg.Silence && (unheard || silence >= g.cfg.Silence):
		g.accept()
	default:
		b.harmless.Store(true)
	}
}

// markRolledBack records that the directory was rolled back. The caller holds mu.
func (g *Directory) markRolledBack() {
	g.back.Store(&rollback{heard: time.Now(), why: fmt.Sprintf("its data directory went back in time: it is a copy from %s, and the original was still used at %s",
		timeOf(g.number.Load()).UTC().Format(time.RFC3339), timeOf(g.newest.Revision()).UTC().Format(time.RFC3339))})
	g.tryGap()
	g.cfg.FellBack()
}

func timeOf(generation uint64) time.Time { return time.UnixMilli(int64(generation)) }

// maxCopyDuration is the longest expected time to copy the directory of a running node. Samples written
// during the copy may be missing from it.
const maxCopyDuration = time.Minute

func (g *Directory) declareGap() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.tryGap()
}

// tryGap records, once per process, that samples may be missing since the time at which this copy
// of the data directory was last current. The caller holds mu.
func (g *Directory) tryGap() bool {
	if g.gapDeclared {
		return true
	}
	since := timeOf(g.number.Load())
	until := since
	if g.newest != nil { // extend the missing time range to when the newer copy of the directory was last used, which may be ahead of this node's clock
		until = timeOf(max(g.number.Load(), g.newest.Revision()))
	}
	if err := g.cfg.DeclareGap(since.Add(-maxCopyDuration), until); err != nil {
		g.cfg.Log.Error("cannot record the time range of missing samples", "err", err)
		return false
	}
	g.gapDeclared = true
	return true
}

// generationMargin is added to the generation number when a rolled-back data directory replaces the
// newer copy. It is how far, in milliseconds, that copy's number may exceed the highest number that
// live members have seen.
const generationMargin = 60_000

// Accept abandons the newer copy of the data directory and makes this copy the current one.
func (g *Directory) Accept() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.accept()
}

func (g *Directory) accept() {
	if g.back.Load() == nil {
		return
	}
	next := max(g.newest.Revision()+generationMargin, uint64(time.Now().UnixMilli()))
	g.write(next)
	if g.number.Load() != next {
		return
	}
	g.back.Store(nil)
	g.cfg.Log.Warn("this data directory replaces the newer copy, which is abandoned")
}

// WentBack describes the rollback of this directory, or returns "" if there was none.
func (g *Directory) WentBack() string {
	if b := g.back.Load(); b != nil {
		return b.why
	}
	return ""
}

// Outdated returns the reason why this node's control state and Raft vote must not be used, or ""
// if they are valid.
func (g *Directory) Outdated() string {
	if b := g.back.Load(); b != nil && !b.harmless.Load() {
		return b.why
	}
	return ""
}
