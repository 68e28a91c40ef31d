package read

import (
	"context"
	"runtime"
	"sync"
	"weak"

	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// compiled caches a deleted.Set for each immutable clusterpb.SeriesDeletions, until that is garbage collected.
var compiled sync.Map

// DeletionsOf returns the deletions of a tenant, which may itself be deleted but restorable.
func DeletionsOf(st *state.State, key tsdb.Key) deleted.Set {
	if t := st.TenantWithData(key.Tenant); t.GetIncarnation() == key.Incarnation {
		return Deletions(t.GetDeletions())
	}
	return nil
}

// Deletions compiles the records, which must not be modified afterwards.
func Deletions(all *clusterpb.SeriesDeletions) (set deleted.Set) {
	if len(all.GetRecords()) == 0 {
		return nil
	}
	key := weak.Make(all)
	if cached, ok := compiled.Load(key); ok {
		return cached.(deleted.Set)
	}
	for _, d := range all.GetRecords() {
		for _, s := range d.GetSelectors() {
			r := deleted.Record{
				ID: d.GetId(), Final: d.GetFinal(), MinTime: d.GetStartMs(), MaxTime: d.GetEndMs(),
				ErasedInBucket: d.GetBucketErasedMs() != 0, Expiry: state.IsExpiry(d),
			}
			for _, m := range s.GetMatchers() {
				one, err := labels.NewMatcher(labels.MatchType(m.GetType()), m.GetName(), m.GetValue())
				if err != nil { // another release has accepted the pattern: hide too much, but erase nothing
					one, r.Final = labels.MustNewMatcher(labels.MatchRegexp, m.GetName(), ".*"), 0
				}
				r.Matchers = append(r.Matchers, one)
			}
			set = append(set, r)
		}
	}
	compiled.Store(key, set)
	runtime.AddCleanup(all, compiled.Delete, any(key))
	return set
}

// AwaitDeletions fails unless this node applies the revision of a tenant's last deletion or undo shortly.
func AwaitDeletions(ctx context.Context, current func() *state.State, revision uint64) error {
	applied := func() bool { return current().Revision() >= revision }
	PollState(ctx, applied)
	if !applied() {
		return status.Errorf(codes.Unavailable, "this node has not applied the deletion of series at revision %d yet", revision)
	}
	return nil
}
