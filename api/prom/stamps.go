package prom

import (
	"context"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// stampReads describes the requests with which a query has fetched stamps.
type stampReads struct {
	reads  []*tenantRead
	silent int // number of members that sent no stamps
}

// fetchStamps returns the stamps of the members and of the bucket's blocks that a select would read, and the record
// of the requests.
func (q *query) fetchStamps(ctx context.Context, t *clusterpb.Tenant, mint, maxt int64) ([]tsdb.Stamp, *tenantRead) {
	req := &peerpb.StampsRequest{
		Tenant: t.GetId(), Incarnation: t.GetIncarnation(), MinTime: mint, MaxTime: maxt, DeletionsRevision: t.GetDeletions().GetRevision(),
	}
	var mu sync.Mutex
	var lists [][]tsdb.Stamp
	add := func(stamps []tsdb.Stamp) {
		_ = q.charge(resultcache.StampBytes * int64(len(stamps))) // an error fails the query
		mu.Lock()
		defer mu.Unlock()
		lists = append(lists, stamps)
	}
	tracked := q.fanOut(ctx, t, mint, maxt, func(node string) (*peerpb.Provenance, error) {
		stamps, from, err := q.api.members.FetchStamps(ctx, node, req)
		add(stamps)
		return from, err
	})
	if s, ok := q.bucketSelection(ctx, t, tracked); ok {
		add(s.Stamps())
		tracked.bucket = newBucketRead(s.Plan, nil)
	}
	return slices.Concat(lists...), tracked
}

// matchesStamps reports whether the selects have used the members and the blocks that the stamps describe. No
// read may be running.
func (q *query) matchesStamps(c stampReads, selects []*tenantRead) bool {
	// Reads skip a member after its first failure, unless it is this node.
	if len(q.failedMembers) != c.silent || q.failedMembers[q.api.cfg.Self] != nil {
		return false
	}
	if q.bucket.written != nil { // label names were inferred from samples of other times
		return false
	}
	return !slices.ContainsFunc(slices.Concat(c.reads, selects), func(read *tenantRead) bool {
		b := read.bucket
		stamped := slices.ContainsFunc(c.reads, func(r *tenantRead) bool { return r.tenant == read.tenant })
		return !stamped || !read.used || (b != nil && (b.err != nil || !b.exact || b.catalogue != c.reads[0].bucket.catalogue))
	})
}
