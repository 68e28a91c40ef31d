package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// fetchedSamples records the timestamp of each series' newest sample in blocks that were recently
// fetched from other replicas, or compacted before they were due.
//
// The head refuses a different value for the newest sample of a series, but it cannot see these
// blocks. A replica that has such a sample only in a block would store a value that the other replicas refuse,
// and queries could return that value. The record is kept in memory and is rebuilt from the blocks
// when the tenant opens.
//
// The record is bounded. For the times of a block that does not fit, every sample is compared with the stored
// value, as in a retry.
type fetchedSamples struct {
	mu     sync.Mutex // serializes updates of the snapshot
	newest atomic.Pointer[newestSamples]
}

// newestSamples is an immutable snapshot of fetchedSamples. Times are Unix milliseconds.
type newestSamples struct {
	times  map[uint64]int64 // newest timestamp by series hash
	maxt   int64            // latest timestamp of all; newer samples, such as live writes, need no lookup
	blocks []blockSpan      // the blocks that have been read
	// unlisted is the latest timestamp of the series that did not fit into the map.
	unlisted int64
}

func (f *fetchedSamples) load() newestSamples {
	if n := f.newest.Load(); n != nil {
		return *n
	}
	return newestSamples{maxt: math.MinInt64, unlisted: math.MinInt64}
}

// oldestInHead returns the time, in Unix milliseconds, before which every replica has compacted its
// head.
func (c *Config) oldestInHead() int64 { return c.Now().Add(-2 * c.BlockDuration).UnixMilli() }

// maxFetched returns how many series a tenant's fetchedSamples may list.
func (c *Config) maxFetched() int {
	const bytesPerSeries = 32
	return int(memory.FetchedTimestamps.Of(cmp.Or(c.MemoryBudget, 8<<30)) / bytesPerSeries)
}

// addBlock records the newest timestamp of each series in the fetched block in dir, and drops all
// recorded timestamps older than the since argument.
func (f *fetchedSamples) addBlock(dir string, b blockSpan, since int64, maxSeries int) error {
	if b.maxt <= since {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.load()
	if slices.Contains(next.blocks, b) {
		return nil
	}
	times := make(map[uint64]int64, len(next.times))
	maps.Copy(times, next.times)
	err := readNewestTimes(dir, func(hash uint64, t int64) {
		next.maxt = max(next.maxt, t)
		if known, ok := times[hash]; t > next.unlisted && (!ok || known < t) {
			times[hash] = t
		}
		if len(times) > maxSeries {
			times, next.unlisted = map[uint64]int64{}, next.maxt
		}
	})
	if err != nil {
		return fmt.Errorf("read the index of block %s: %w", b.id, err)
	}
	maps.DeleteFunc(times, func(_ uint64, t int64) bool { return t < since })
	blocks := slices.DeleteFunc(slices.Clone(next.blocks), func(read blockSpan) bool { return read.maxt <= since })
	f.newest.Store(&newestSamples{times, next.maxt, append(blocks, b), next.unlisted})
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
	ix, err := blockdir.OpenIndex(dir)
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

// recallFetched adds to fetchedSamples the blocks whose samples the other replicas' heads would still
// accept in order. An unreadable block does not prevent the tenant from opening; the first query
// quarantines it.
func (e *engine) recallFetched() {
	since := max(e.cfg.oldestInHead(), e.inOrderSince())
	add := func(dir string, b blockSpan) {
		if err := e.archive.fetched.addBlock(dir, b, since, e.cfg.maxFetched()); err != nil {
			e.cfg.Log.Warn("failed to index block, writes are not checked against it for conflicts", "tenant", e.key.Tenant, "err", err)
		}
	}
	for _, b := range e.db.Blocks() {
		if m := b.Meta(); !slices.Contains(e.archive.within(since, math.MaxInt64), spanOf(m)) {
			add(b.Dir(), spanOf(m))
		}
	}
	for _, b := range e.archive.within(since, math.MaxInt64) {
		add(e.archive.path(b), b)
	}
}

// inOrderSince returns the earliest time for which the head would accept samples in order if it had been
// compacted only when that was due.
func (e *engine) inOrderSince() int64 {
	head, d := e.db.Head(), e.cfg.BlockDuration
	t, ok := head.AppendableMinValidTime()
	if !ok {
		return math.MinInt64
	}
	return min(t, max(head.MaxTime()-d.Milliseconds()/2, endOf(dueWindow(e.offset, e.cfg.Now(), d), d)+1))
}

// isNewest reports whether s has the timestamp of its series' newest sample, and the head cannot tell.
// That sample is in a recorded block, or is in the out-of-order head only because an early compaction
// has raised the head's minimum time.
//
// A replica that has the original sample in its in-order head accepts a second value for the same
// timestamp once that timestamp is too old for an in-order append or the series has a newer sample.
// This replica must make the same decision.
func (n *newestSamples) isNewest(e *engine, s *deferredSample) bool {
	newest, ok := n.times[s.hash]
	found := ok && newest == s.t || s.t <= n.unlisted
	head, err := newHeadReader(e.db, s.t, math.MaxInt64)
	if err != nil || !head.load(head.indexes[0], s) {
		return found
	}
	if len(head.metas) > 0 {
		return false
	}
	if head.load(head.indexes[1], s) && len(head.metas) > 0 {
		return head.metas[len(head.metas)-1].MaxTime == s.t
	}
	return found
}

// mayBeNewest is the part of the check that needs no allocation. It must precede isNewest.
func (n *newestSamples) mayBeNewest(e *engine, hash uint64, t int64) bool {
	newest, ok := n.times[hash]
	if t > n.maxt || ok && newest > t {
		return false
	}
	head := e.db.Head()
	if t > n.unlisted && (!ok || newest < t) {
		if from, _ := head.AppendableMinValidTime(); t >= from || t > head.MaxOOOTime() {
			return false
		}
	}
	return t >= n.maxt-e.cfg.BlockDuration.Milliseconds()/2 && t >= e.inOrderSince()
}

// deferFetched postpones a sample for comparison with the stored value if isNewest holds for it. It
// reports whether the sample was postponed.
func (p *pass) deferFetched(ref storage.SeriesRef, t int64, v sampleValue) bool {
	if !p.fetched.mayBeNewest(p.engine, p.hash, t) {
		return false
	}
	s := p.deferSample(ref, t, v)
	if !p.fetched.isNewest(p.engine, &s) {
		return false
	}
	p.compareLater(s)
	return true
}

// deferWaiting does the same as deferFetched for the samples that waited for the commit.
func (p *pass) deferWaiting() {
	p.scratch.waiting = slices.DeleteFunc(p.scratch.waiting, func(s deferredSample) bool {
		newest := p.fetched.mayBeNewest(p.engine, s.hash, s.t) && p.fetched.isNewest(p.engine, &s)
		if newest {
			p.compareLater(s)
		}
		return newest
	})
}

func (p *pass) compareLater(s deferredSample) {
	s.fetched, p.out[s.i] = true, Failed // the sample counts as failed until it is compared with the stored value
	p.scratch.rejected = append(p.scratch.rejected, s)
}
