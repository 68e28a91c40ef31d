package tsdb

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// Space drops old blocks before their retention ends, because the disk is nearly full or the tenants'
// directories exceed Config.MaxBytes. The caller gets a plan, announces it to all readers, and only
// then executes it: a dropped block leaves no gap that would show its absence.
type Space struct{ d *DB }

// Space returns the accessor for dropping blocks.
func (d *DB) Space() Space { return Space{d} }

// A Drop is a set of one tenant's archived blocks that may be deleted for disk space.
type Drop struct {
	Key
	// Before is the exclusive end of the blocks' samples, in Unix milliseconds.
	Before int64
	// Discards is true if the blocks' samples are not in a bucket.
	Discards bool
	// Early is true if a block was uploaded so recently that the retention would still keep it.
	Early bool

	blocks map[blockSpan]int64 // size of each block
}

// maxDrops is the maximum number of tenants in one plan, which bounds the size of its announcement.
const maxDrops = 1000

// Shortage returns how many bytes must be freed to have enough free disk space, and how many to be
// within the size limit, according to the last measurement. The node keeps twice Config.MinFree free,
// so that it drops blocks before it refuses samples, plus the space to compact its largest head and any
// space requested with KeepFree or Reclaim. Temporary files count as free, so that a query or a packing
// causes no drop.
func (s Space) Shortage() (onDisk, overLimit int64) {
	c := &s.d.cfg
	onDisk = max(s.Missing()-s.temporaryBytes()-s.d.packingBytes.Load(), 0)
	if c.MaxBytes > 0 {
		size, _ := s.measured()
		overLimit = max(size-c.MaxBytes, 0)
	}
	return onDisk, overLimit
}

// Missing is like the first result of Shortage, but counts temporary files as used.
func (s Space) Missing() int64 {
	missing := -s.Spare()
	if missing > 0 && s.d.cfg.RewriteDir != "" {
		missing -= min(bytesBelow(s.d.cfg.RewriteDir), s.rewriteMargin())
	}
	return max(missing, s.d.reclaiming.Load()-s.SpareForRewrite(), 0)
}

// Spare returns the number of bytes that can be written before the node drops blocks. It may be negative.
func (s Space) Spare() int64 {
	c := &s.d.cfg
	if c.MinFree <= 0 {
		return math.MaxInt64
	}
	_, largestHead := s.measured()
	target := 2*c.MinFree + compactionSpace(largestHead)
	if r := s.d.keptFree.Load(); r != nil && time.Now().Before(r.until) {
		target += r.bytes
	}
	return c.Limits.FreeBytes(c.Dir) - target
}

// compactionSpace returns the disk space needed to compact a head whose files have the given size. A
// block and a WAL checkpoint together are less than half as large.
func compactionSpace(head int64) int64 { return head / 2 }

// freeRequest is the last request of KeepFree.
type freeRequest struct {
	bytes int64
	until time.Time
}

// KeepFree makes the node drop uploaded blocks until the given number of additional bytes is free. The
// request lasts for an hour, and replaces an earlier request. Without a bucket it has no effect: the
// request would cause no drop, and would only stop the merges that can free the space.
func (s Space) KeepFree(bytes int64) {
	if s.d.cfg.Bucket == nil {
		return
	}
	s.d.keptFree.Store(&freeRequest{bytes, time.Now().Add(time.Hour)})
}

// FitsTemporary reports whether temporary files may grow by the given number of bytes. They may use
// half of the margin between dropping blocks and refusing samples.
func (s Space) FitsTemporary(bytes int64) bool {
	c := &s.d.cfg
	_, largestHead := s.measured()
	return c.checkDisk(c.Dir, max(c.MinFree, 0)*3/2+compactionSpace(largestHead)+bytes) == nil
}

// measured returns the total size of the tenants' directories, and the largest size of one tenant's
// files outside of blocks. Both omit blocks that are being written, whose files are preallocated.
func (s Space) measured() (size, largestHead int64) {
	s.d.mu.RLock()
	defer s.d.mu.RUnlock()
	for _, t := range s.d.tenants {
		if u := t.disk.last.Load(); u != nil {
			size += u.bytes - u.temporary
			largestHead = max(largestHead, u.bytes-u.temporary-u.Bytes)
		}
	}
	return size, largestHead
}

// Plan returns the oldest blocks of the largest tenants whose deletion ends the shortage, as far as blocks may
// be dropped. With a bucket, these are the blocks in the bucket. Without a bucket, blocks are dropped
// only if mayDiscard is true, and only for the size limit: another program that fills the disk must
// not cost the only copy of any sample.
func (s Space) Plan(mayDiscard bool) (plan []Drop) {
	c := &s.d.cfg
	if !s.d.isOpen() || (c.Bucket == nil && !mayDiscard) || s.needed() == 0 {
		return nil
	}
	if !s.d.replacing.TryLock() {
		return nil
	}
	defer s.d.replacing.Unlock()
	users := s.diskUsers()
	index := map[*tenant]int{}
	for needed := s.neededWithout(s.d.duplicateBytes); needed > 0 && len(users) > 0; {
		k := nextToDrop(users)
		u := &users[k]
		if u.t.archive.isNeededRuling(u.blocks[0], u.planned) {
			users = withoutOldest(users, k)
			continue
		}
		i, listed := index[u.t]
		if !listed && len(plan) == maxDrops {
			break
		}
		if !listed {
			i, index[u.t] = len(plan), len(plan)
			plan = append(plan, Drop{Key: u.t.key, Discards: c.Bucket == nil, blocks: map[blockSpan]int64{}})
		}
		drop, b := &plan[i], u.blocks[0]
		size := bytesBelow(u.t.archive.path(b))
		drop.Before = max(b.maxt, 1)
		drop.Early = drop.Early || !c.shipped(u.t.key, b.id)
		drop.blocks[b] = size
		needed -= size
		u.bytes = max(u.bytes-size, 0)
		u.planned = append(u.planned, b)
		users = withoutOldest(users, k)
	}
	return plan
}

// withoutOldest removes the oldest block of the user at index k, and the user with its last block.
func withoutOldest(users []diskUser, k int) []diskUser {
	users[k].blocks = users[k].blocks[1:]
	if len(users[k].blocks) == 0 {
		return slices.Delete(users, k, k+1)
	}
	return users
}

// A diskUser is a tenant that has blocks to drop.
type diskUser struct {
	t       *tenant
	bytes   int64       // size of its directory
	blocks  []blockSpan // oldest first
	planned []blockSpan
}

func (s Space) diskUsers() (users []diskUser) {
	tenants := s.d.all()
	reclaiming := s.d.reclaiming.Load() > 0 && s.FitsTemporary(0) // writes are not at risk
	for _, t := range tenants {
		mayDrop := t.mayDrop
		if reclaiming {
			mayDrop = t.mayReclaim
		}
		if blocks := t.archive.filter(mayDrop); len(blocks) > 0 {
			slices.SortStableFunc(blocks, func(a, b blockSpan) int { return cmp.Compare(a.maxt, b.maxt) })
			users = append(users, diskUser{t: t, blocks: blocks})
		}
	}
	if len(users) == 0 {
		return nil
	}
	for _, t := range tenants { // the directories have changed since their last measurement
		t.measureDisk()
	}
	for i := range users {
		if u := users[i].t.disk.last.Load(); u != nil {
			users[i].bytes = u.bytes - u.temporary
		}
	}
	return users
}

// nextToDrop returns the index of the large tenant with the oldest block. A tenant is large if it has at least the
// mean size, and half the size of the largest, because many tiny tenants lower the mean.
func nextToDrop(users []diskUser) int {
	var total, largest int64
	for _, u := range users {
		total += u.bytes
		largest = max(largest, u.bytes)
	}
	large, next := max(total/int64(len(users)), largest/2), -1
	for i, u := range users {
		if u.bytes >= large && (next < 0 || u.blocks[0].maxt < users[next].blocks[0].maxt) {
			next = i
		}
	}
	return next
}

// needed returns how many bytes of blocks to drop.
func (s Space) needed() int64 { return s.neededWithout(0) }

// neededWithout is like needed, but exempts some bytes from the size limit.
func (s Space) neededWithout(exempt int64) int64 {
	onDisk, overLimit := s.Shortage()
	overLimit = max(overLimit-exempt, 0)
	if s.d.cfg.Bucket == nil {
		return overLimit
	}
	return max(onDisk, overLimit)
}

// Execute deletes the blocks of a drop that may still be dropped. After a crash, each block is either
// complete or removed by the next start, as with retention.
func (s Space) Execute(drop Drop) (blocks int, bytes int64, err error) {
	t, err := s.d.findAny(drop.Key)
	if errors.Is(err, ErrUnknownTenant) {
		return 0, 0, nil // the tenant was deleted meanwhile
	} else if err != nil {
		return 0, 0, err
	}
	dropped, err := t.removeOld(t.archive.filter(func(b blockSpan) bool {
		_, planned := drop.blocks[b]
		return planned && t.mayDrop(b)
	}))
	for _, b := range dropped {
		blocks++
		bytes += drop.blocks[b]
	}
	t.measureDisk()
	if err != nil {
		s.d.met.retainFailures.Inc()
		return 0, 0, fmt.Errorf("drop blocks of %s: %w", drop.Key, err)
	}
	s.d.met.droppedBlocks.Add(float64(blocks))
	s.d.met.droppedBytes.Add(float64(bytes))
	return blocks, bytes, nil
}
