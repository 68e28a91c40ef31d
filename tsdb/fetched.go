package tsdb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// fetchedSamples records the timestamp of each series' newest sample in blocks that were recently
// fetched from other replicas.
//
// The head refuses a different value for the newest sample of a series, but it cannot see fetched
// blocks. A replica that fetched such a sample would store a value that the other replicas refuse,
// and queries could return that value. The record is kept in memory and is rebuilt from the blocks
// when the tenant opens.
type fetchedSamples struct {
	mu     sync.Mutex // serializes updates of the snapshot
	newest atomic.Pointer[newestSamples]
}

// newestSamples is an immutable snapshot of fetchedSamples. Times are Unix milliseconds.
type newestSamples struct {
	times map[uint64]int64 // newest timestamp by series hash
	maxt  int64            // latest timestamp in the map; newer samples, such as live writes, need no lookup
}

func (f *fetchedSamples) load() newestSamples {
	if n := f.newest.Load(); n != nil {
		return *n
	}
	return newestSamples{maxt: math.MinInt64}
}

// oldestInHead returns the time, in Unix milliseconds, before which every replica has compacted its
// head.
func (c *Config) oldestInHead() int64 { return c.Now().Add(-2 * c.BlockDuration).UnixMilli() }

// addBlock records the newest timestamp of each series in the fetched block in dir, and drops all
// recorded timestamps older than the since argument.
func (f *fetchedSamples) addBlock(dir string, b blockSpan, since int64) error {
	if b.maxt <= since {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.load()
	times := make(map[uint64]int64, len(next.times))
	maps.Copy(times, next.times)
	err := readNewestTimes(dir, func(hash uint64, t int64) {
		if known, ok := times[hash]; !ok || known < t {
			times[hash], next.maxt = t, max(next.maxt, t)
		}
	})
	if err != nil {
		return fmt.Errorf("read the index of block %s: %w", b.id, err)
	}
	maps.DeleteFunc(times, func(_ uint64, t int64) bool { return t < since })
	f.newest.Store(&newestSamples{times, next.maxt})
	return nil
}

// expire drops the recorded timestamps of fetched samples if all of them are older than the given
// time.
func (f *fetchedSamples) expire(since int64) {
	if n := f.newest.Load(); n != nil && n.maxt < since {
		f.newest.CompareAndSwap(n, nil)
	}
}

// readNewestTimes calls f for each series of the block in dir, with the time of its newest sample.
func readNewestTimes(dir string, f func(hash uint64, t int64)) (err error) {
	ix, err := index.NewFileReader(filepath.Join(dir, "index"), index.DecodePostingsRaw)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ix.Close()) }()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(context.Background(), name, value)
	if err != nil {
		return err
	}
	var (
		builder labels.ScratchBuilder
		metas   []chunks.Meta
	)
	for all.Next() {
		if err := ix.Series(all.At(), &builder, &metas); err != nil {
			return err
		}
		if len(metas) > 0 {
			f(builder.Labels().Hash(), metas[len(metas)-1].MaxTime)
		}
	}
	return all.Err()
}

// recallFetched rebuilds fetchedSamples from the archived blocks whose samples the head would still
// accept in order. An unreadable block does not prevent the tenant from opening; the first query
// quarantines it.
func (e *engine) recallFetched() {
	since := e.cfg.oldestInHead()
	if t, ok := e.db.Head().AppendableMinValidTime(); ok {
		since = max(since, t)
	}
	for _, b := range e.archive.within(since, math.MaxInt64) {
		if err := e.archive.fetched.addBlock(e.archive.path(b), b, since); err != nil {
			e.cfg.Log.Warn("failed to index archived block, writes are not checked against it for conflicts", "tenant", e.key.Tenant, "err", err)
		}
	}
}

// deferFetched postpones a sample for comparison with the stored value if its timestamp equals that
// of the series' newest sample in a block fetched from another replica. It reports whether the
// sample was postponed.
func (p *pass) deferFetched(ref storage.SeriesRef, t int64, v sampleValue) bool {
	if newest, ok := p.fetched.times[p.hash]; !ok || newest != t {
		return false
	}
	// A replica that has the original sample in its head accepts a second value for the same timestamp
	// once that timestamp is too old for an in-order append or the series has a newer sample. This replica
	// has the original only in a block fetched from another replica, but must make the same decision.
	e := p.engine
	if oldest, ok := e.db.Head().AppendableMinValidTime(); ok && t < oldest || t < p.fetched.maxt-e.cfg.BlockDuration.Milliseconds()/2 {
		return false
	}
	s := p.deferSample(ref, t, v)
	if head, err := newHeadReader(e.db, t, math.MaxInt64); err == nil && head.load(head.indexes[0], &s) && len(head.metas) > 0 {
		return false
	}
	s.fetched, p.out[p.i] = true, Failed // the sample counts as failed until it is compared with the stored value
	p.scratch.rejected = append(p.scratch.rejected, s)
	return true
}
