package server

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// initSingleSource is the source in the first event of a cluster that --init-single has created.
	initSingleSource = "--init-single"
	// secondClusterPeriod limits the warning, because clusters may share a bucket on purpose.
	secondClusterPeriod = 24 * time.Hour
	// maxOtherBackups limits the size of a heartbeat.
	maxOtherBackups = 5
)

// warnOfSecondCluster reports the backups of older clusters in the bucket, during the first day of a
// cluster that --init-single has created: the node may be a member of an older cluster that has lost
// its disk. The inputs are the control state and the bucket, so a restart changes nothing.
func (n *Node) warnOfSecondCluster(ctx context.Context) {
	st := n.Cluster.State()
	if n.Bucket == nil || !n.createdByInitSingle(st) {
		return
	}
	defer n.report.otherBackups.Store(nil)
	created := time.UnixMilli(st.Cluster().GetCreatedMs())
	var nextCheck time.Time
	for n.Cluster.Time().Sub(created) < secondClusterPeriod {
		if time.Now().After(nextCheck) && n.checkOtherBackups(ctx, st.Cluster().GetId(), created) {
			nextCheck = time.Now().Add(time.Hour)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Minute):
		}
	}
}

// createdByInitSingle reports whether this node has created the cluster with --init-single. The
// first event outlasts the flag, and the flag outlasts the limited list of events.
func (n *Node) createdByInitSingle(st *state.State) bool {
	return n.cfg.InitSingle || slices.ContainsFunc(st.Events(0), func(e *clusterpb.Event) bool {
		return e.GetSource() == initSingleSource && e.GetActor() == n.cfg.Name
	})
}

// checkOtherBackups updates and logs the warning. It returns false if the bucket has failed, which
// the bucket's monitor reports.
func (n *Node) checkOtherBackups(ctx context.Context, id string, created time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	names, err := backup.OfOlderClusters(ctx, snapshotBucket{n.Bucket.objects}, id, created)
	if err != nil && len(names) == 0 {
		return false
	}
	var objects []string
	for _, name := range names[:min(len(names), maxOtherBackups)] {
		objects = append(objects, snapshotPrefix+strings.ToValidUTF8(name, "?"))
	}
	n.report.otherBackups.Store(&objects)
	if len(objects) > 0 {
		n.log.Warn("--init-single created a new cluster, but the bucket has another cluster's backups",
			"backups", strings.Join(objects, ","), "next", clusterstatus.SecondClusterAdvice)
	}
	return true
}
