package ship

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// standBack returns how long a node leaves a window to other members after it failed to build it: ten
// minutes with two-hour blocks.
func (c Config) standBack() time.Duration { return max(c.BlockDuration/12, 2*c.Every) }

func (c Config) isImpaired() bool { return c.Impaired != nil && c.Impaired() }

// builderTimeout returns how long a node waits for a builder that reports no progress: an hour with
// two-hour blocks.
func (c Config) builderTimeout() time.Duration { return max(c.BlockDuration/2, 4*c.Every) }

// windowStart returns the start of the window that contains a time.
func (c Config) windowStart(t int64) int64 {
	d := c.BlockDuration.Milliseconds()
	return t - (t%d+d)%d
}

// isDue reports whether the other replicas have had time to write their copies of a block's samples.
// With two-hour blocks, replicas compact their heads 60 to 72 minutes after a window's end. A block is
// due 80 minutes after that end, and at least 15 minutes after its creation, which matters for late
// samples. A wrong clock delays no block for more than two block durations.
func (c Config) isDue(b blockdir.Block, windowEnd int64) bool {
	d, now := c.BlockDuration, c.Now()
	age := now.Sub(b.ULID.Timestamp())
	return age < -d/8 || age >= 2*d || age >= d/8 && now.UnixMilli() >= windowEnd+(2*d/3).Milliseconds()
}

// attempt is the state of a window in which this node has waiting blocks. Shipper.statesMu guards the
// fields up to failedAt; only the scan uses the rest.
type attempt struct {
	due      bool
	blocks   int   // number of waiting blocks
	err      error // why the last build failed
	failedAt time.Time

	failures int
	// id is the ID for the merged block, and content identifies the files whose upload was
	// started under that ID. An ID is only reused for identical files, because a request that timed
	// out may still reach the bucket.
	id      ulid.ULID
	content string
	// idBlocks is the number of blocks that were waiting when id was assigned.
	idBlocks int
	// variants holds the IDs of the parts whose form differs from the form of id.
	variants []ulid.ULID
	// awaited holds the last offer of each node that has been the first candidate, so that an offer which
	// returns after a failed request does not count as progress. since is when an entry last changed.
	awaited map[string]candidate
	since   time.Time
	// absent holds the members whose votes the last build lacked. The value is true if the member could
	// not list or send its blocks, and false if it has yet to write them.
	absent map[string]bool
}

// updateWindows drops shipped blocks from a tenant's waiting blocks, and groups the rest into windows.
// The caller holds statesMu.
func (s *Shipper) updateWindows(state *sourceState) {
	src, d := state.src, s.cfg.BlockDuration.Milliseconds()
	state.pending = slices.DeleteFunc(state.pending, func(b blockdir.Block) bool { return s.cfg.Ledger.Uploaded(src.Tenant, src.Incarnation, b.ULID) })
	state.pending = s.splitWaiting(src, state.pending)
	floor := s.cfg.windowStart
	old := state.windows
	state.windows = nil
	for rest := state.pending; len(rest) > 0; {
		w := layout.Window{Tenant: src.Tenant, Incarnation: src.Incarnation, MinTime: floor(rest[0].MinTime), MaxTime: floor(rest[0].MinTime) + d}
		n := 0
		for ; n < len(rest) && rest[n].MinTime < w.MaxTime; n++ { // a block from before a change of the block duration may extend the window
			w.MaxTime = max(w.MaxTime, floor(rest[n].MaxTime-1)+d)
		}
		a := cmp.Or(old[w], &attempt{awaited: map[string]candidate{}})
		a.blocks, a.due = n, slices.ContainsFunc(rest[:n], func(b blockdir.Block) bool { return s.cfg.isDue(b, w.MaxTime) })
		if state.windows == nil {
			state.windows = map[layout.Window]*attempt{}
		}
		state.windows[w], rest = a, rest[n:]
	}
}

// candidate is a node that offers to build a window.
type candidate struct {
	node     string
	window   layout.Window
	progress uint64
	building bool
}

// compare orders candidates by precedence. A node that has begun to build comes first, so that the others
// watch its progress. If the nodes' block durations differ, the longest window
// comes next, because it includes the shorter ones.
func (c candidate) compare(o candidate) int {
	switch {
	case c.building && !o.building:
		return -1
	case o.building && !c.building:
		return 1
	}
	rank := func(c candidate) uint64 {
		return xxhash.Sum64String(fmt.Sprintf("%s/%d/%s", c.window.Tenant, c.window.MinTime, c.node))
	}
	return cmp.Or(cmp.Compare(o.window.MaxTime-o.window.MinTime, c.window.MaxTime-c.window.MinTime), cmp.Compare(rank(c), rank(o)))
}

// candidatesByTenant groups the offers of the members that use the given bucket.
func candidatesByTenant(offers map[string]Offer, bucket string) map[tsdb.Key][]candidate {
	out := map[tsdb.Key][]candidate{}
	for node, offer := range offers {
		for _, w := range offer.Windows {
			if offer.Bucket == bucket {
				out[w.Key()] = append(out[w.Key()], candidate{node, w, offer.Progress, slices.Contains(offer.Building, w)})
			}
		}
	}
	return out
}

// job is a window that this node may have to build.
type job struct {
	layout.Window
	*attempt
	// waiting is the number of waiting blocks when the job became due.
	waiting int
	// forced is true if the node builds the window whether or not it is due.
	forced bool
	// overdue is true if the node no longer waits for another builder.
	overdue bool
	// filter holds the deletions that were final when the build started.
	filter layout.DeletionFilter
	// names holds the names of the tenant's external labels.
	names exported.Names
	// announce records the IDs of all running jobs, and confirms that the tenant still exists.
	announce func(context.Context) error
}

// dueJobs returns a tenant's due windows, or all of its windows if forced is true, oldest first. It
// also returns the number of waiting blocks in them.
func (s *Shipper) dueJobs(state *sourceState, forced bool) (jobs []job, blocks int) {
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	for _, w := range slices.SortedFunc(maps.Keys(state.windows), func(a, b layout.Window) int { return cmp.Compare(a.MinTime, b.MinTime) }) {
		if a := state.windows[w]; a.due || forced {
			jobs, blocks = append(jobs, job{Window: w, attempt: a, waiting: a.blocks, forced: forced}), blocks+a.blocks
		}
	}
	return jobs, blocks
}

// isBuilder reports whether this node should build a window now, given the other members' offers for
// the tenant. It updates the job's record of the awaited builder.
func (s *Shipper) isBuilder(j *job, others []candidate) bool {
	if j.forced {
		return true
	}
	self := candidate{node: s.cfg.Node, window: j.Window}
	first := self
	standingBack := s.cfg.isImpaired() || (j.err != nil && time.Since(j.failedAt) < s.cfg.standBack())
	for _, c := range others {
		if c.window.Overlaps(j.MinTime, j.MaxTime) && ((standingBack && first == self) || c.compare(first) < 0) {
			first = c
		}
	}
	if last := j.awaited[first.node]; first.window != last.window || first.progress != last.progress {
		j.awaited[first.node] = first
		j.since = time.Now()
	}
	j.overdue = time.Since(j.since) >= s.cfg.builderTimeout()
	if j.err != nil && time.Since(j.failedAt) < min(s.cfg.Every<<min(j.failures-1, 10), s.cfg.standBack()) {
		return false // exponential backoff
	}
	return first == self || j.overdue
}
