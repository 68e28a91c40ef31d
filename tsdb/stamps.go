package tsdb

import (
	"context"
	"fmt"
	"math"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// A Stamp identifies a version of some samples in the inclusive range [Mint, Maxt]. While the same stamps cover a
// time, no acknowledged sample of that time has been added or removed.
type Stamp struct {
	ID         uint64
	Mint, Maxt int64
}

// IsOpening reports whether the stamp identifies the opening of a TSDB. Only a loss of samples needs this stamp: the
// replayed samples have their own.
func (s Stamp) IsOpening() bool { return s.Mint == math.MinInt64 && s.Maxt == math.MaxInt64 }

// BlockStamp returns the stamp of a block. maxt is exclusive, as in the block's metadata.
func BlockStamp(id ulid.ULID, mint, maxt int64) Stamp {
	return Stamp{xxhash.Sum64(id[:]), mint, maxt - 1}
}

// Stamps returns the stamps of what ChunkQuerier would read, in no order and possibly twice. They ignore deletions of
// series. It opens no block, and fails as ChunkQuerier does.
func (d *DB) Stamps(key Key, mint, maxt int64) (stamps []Stamp, _ error) {
	t, err := d.find(key)
	if err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	add := func(b blockSpan) {
		if b.overlaps(mint, maxt) && !t.isDamaged(b.id) {
			stamps = append(stamps, BlockStamp(b.id, b.mint, b.maxt))
		}
	}
	// Samples move from the head to a block and then to the archive, so this order misses none.
	recent, idle := t.idleBlocks()
	if !idle {
		ctx, cancel := context.WithTimeout(d.ctx, readWait)
		defer cancel()
		e, err := t.acquire(ctx, false)
		if err != nil {
			return nil, fmt.Errorf("query: %w", err)
		}
		if e == nil {
			return nil, nil
		}
		defer t.release(e)
		stamps = e.commits.stamps(e.opening, mint, maxt)
		for _, b := range e.db.Blocks() {
			add(spanOf(b.Meta()))
		}
	}
	for _, b := range recent {
		add(b)
	}
	for _, b := range t.archive.within(mint, maxt) {
		add(b)
	}
	return stamps, nil
}

const (
	// commitMask rounds the time range of a commit to 2^18 ms, about four minutes, so that most commits share a range.
	commitMask = 1<<18 - 1
	// maxCommitRanges exceeds the ranges of a head whose senders are up to date.
	maxCommitRanges = 256
)

// commitRange is an inclusive range of timestamps.
type commitRange struct{ mint, maxt int64 }

var noCommitRange = commitRange{math.MaxInt64, math.MinInt64}

func (r *commitRange) include(t int64) {
	r.mint = min(r.mint, t)
	r.maxt = max(r.maxt, t)
}

// commitLog records the time ranges that commits have changed in a head.
type commitLog struct {
	// pending must include every appended timestamp before the commit. The engine's writing lock guards it.
	pending commitRange

	mu    sync.Mutex
	count uint64
	last  map[commitRange]uint64 // number of the last commit with each range
}

func newCommitLog() *commitLog {
	return &commitLog{pending: noCommitRange, last: map[commitRange]uint64{}}
}

// publish changes the stamp of the pending range. Call it after the samples are readable, and before they are
// acknowledged.
func (l *commitLog) publish() {
	if l.pending.mint > l.pending.maxt {
		return
	}
	changed := commitRange{l.pending.mint &^ commitMask, l.pending.maxt | commitMask}
	l.pending = noCommitRange
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.last) >= maxCommitRanges {
		for r := range l.last {
			changed.include(r.mint)
			changed.include(r.maxt)
		}
		clear(l.last)
	}
	l.count++
	l.last[changed] = l.count
}

// publishReplay treats the samples of a head that has just been opened as one commit.
func (l *commitLog) publishReplay(head *promtsdb.Head) {
	l.pending = commitRange{min(head.MinTime(), head.MinOOOTime()), max(head.MaxTime(), head.MaxOOOTime())}
	l.publish()
}

// published returns the number of the last commit.
func (l *commitLog) published() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.count
}

// forget is called once the samples up to maxt of the commits up to the given number are in blocks.
func (l *commitLog) forget(commits uint64, maxt int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r, commit := range l.last {
		if commit > commits || r.mint > maxt {
			continue
		}
		delete(l.last, r)
		if rest := (commitRange{maxt + 1, r.maxt}); rest.mint <= rest.maxt {
			l.last[rest] = max(l.last[rest], commit)
		}
	}
}

// stamps returns the stamps of the head. The first changes with each opening, which can lose samples of any time.
func (l *commitLog) stamps(opening uint64, mint, maxt int64) []Stamp {
	l.mu.Lock()
	defer l.mu.Unlock()
	stamps := []Stamp{{opening, math.MinInt64, math.MaxInt64}}
	for r, commit := range l.last {
		if r.mint <= maxt && mint <= r.maxt {
			stamps = append(stamps, Stamp{opening + commit, r.mint, r.maxt})
		}
	}
	return stamps
}
