package repair

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Digests omit the samples of final deletions, however much of them a store has erased. Two members that know
// different deletions can still repair each other, because Data.AddBlock omits these samples too. Their digests
// only do not prove that samples are missing.

const (
	// deletionAttempts and deletionPause limit the wait for two members to apply the same deletions.
	deletionAttempts = 10
	deletionPause    = 500 * time.Millisecond
)

// finalDeletions returns a checksum of the tenant's final deletions in the given minutes, or 0 if it has none.
func finalDeletions(st *state.State, key tsdb.Key, in diff.Minutes) (sum uint64) {
	const prime = 1099511628211
	for _, r := range read.DeletionsOf(st, key).Final().Overlapping(in.Range()) {
		sum = sum*prime + r.ID
	}
	return sum
}

// compareWithSameDeletions is like compare, but repeats the comparison of tenants whose difference may come from a
// deletion that only one member has applied.
func (h *fetcher) compareWithSameDeletions(ctx context.Context, c comparison, keys []tsdb.Key, gaps copyGaps, onDifference func(difference) error) error {
	for range deletionAttempts {
		var again []tsdb.Key
		err := h.compare(ctx, c, keys, gaps, func(d difference) error {
			if !d.deletionsDiffer {
				return onDifference(d)
			}
			again = append(again, d.key)
			return nil
		})
		if keys = again; err != nil || len(keys) == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(deletionPause):
		}
	}
	return fmt.Errorf("tenant %s: a replica has not applied the latest deletion of series yet: try again", keys[0].Tenant)
}
