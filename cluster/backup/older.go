package backup

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"time"
)

// ClusterLister lists the snapshots of all clusters that share a SnapshotStore.
type ClusterLister interface {
	// Clusters returns the IDs of the clusters with snapshots.
	Clusters(ctx context.Context) ([]string, error)
	// List returns the names of a cluster's snapshots, without the cluster ID prefix.
	List(ctx context.Context, cluster string) ([]string, error)
}

// OfOlderClusters returns the newest snapshot of each other cluster that already had a snapshot when
// the cluster own was created. The names have the form <cluster id>/<name>, and the newest is first.
// A cluster that cannot be listed causes an error, but does not hide the other clusters.
func OfOlderClusters(ctx context.Context, store ClusterLister, own string, created time.Time) (found []string, err error) {
	ids, err := store.Clusters(ctx)
	for _, id := range ids {
		if id == own {
			continue
		}
		names, listErr := store.List(ctx, id)
		newest, listErr := newestIn(names, listErr)
		err = errors.Join(err, listErr)
		older := slices.ContainsFunc(names, func(name string) bool {
			at, ok := archiveTime(name)
			return ok && !at.After(created)
		})
		if older {
			found = append(found, id+"/"+archiveName(newest))
		}
	}
	slices.SortStableFunc(found, func(a, b string) int { return cmp.Compare(path.Base(b), path.Base(a)) })
	return found, err
}
