package clusterstatus

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/compaction"
)

// CompactionStatus summarizes the compactions that are due on all nodes.
type CompactionStatus struct {
	PendingJobs int64 `json:"pending_jobs"`
	// LagSeconds is the time for which the oldest job has been due.
	LagSeconds int64 `json:"lag_seconds"`
}

// maxCompactionLag is the lag from which the status warns.
const maxCompactionLag = 24 * time.Hour

// compactionOf returns a live member's report on compaction, or nil.
func compactionOf(h *clusterpb.Health) *clusterpb.Compaction {
	if !alive(h) {
		return nil
	}
	return h.GetReport().GetCatalogue().GetCompaction()
}

func compactionLag(c *clusterpb.Compaction, now int64) time.Duration {
	if c.GetPendingJobs() == 0 {
		return 0
	}
	return time.Duration(now-c.GetDueMs()) * time.Millisecond
}

func compactionStatusOf(healths []*clusterpb.Health, now int64) *CompactionStatus {
	// A node that is not ready may only be waiting, as after a restore.
	compacts := func(h *clusterpb.Health) bool { return compactionOf(h) != nil && compactionOf(h).GetDenied() == "" }
	if !slices.ContainsFunc(healths, compacts) {
		return nil
	}
	out := &CompactionStatus{}
	for _, h := range healths {
		c := compactionOf(h)
		out.PendingJobs += c.GetPendingJobs()
		out.LagSeconds = max(out.LagSeconds, int64(compactionLag(c, now).Seconds()))
	}
	return out
}

// addCompaction adds the alarms of history: manage. Only a damaged replacement puts samples at risk.
func (o *Status) addCompaction(healths []*clusterpb.Health, now int64) {
	var denied []string
	var cause string
	for _, h := range healths {
		node, c := h.GetReport().GetNode(), compactionOf(h)
		if c.GetDenied() != "" {
			denied = append(denied, node)
			cause = c.GetDenied()
		}
		if kept := c.GetKept(); kept != nil {
			o.problem(alarmBucketBlocks, readLog(node), "%s keeps blocks that compaction has replaced: %s; restore the replacement's files, or remove both marks from its inputs; delete it only if all of them still exist", node, kept.GetExample())
		}
		if failed := c.GetFailed(); failed != nil {
			o.nodeWarning(alarmCompaction, node, readLog(node), "%d of %s's jobs in the bucket failed and will be retried: %s", failed.GetCount(), node, failed.GetExample())
		}
		if compactionLag(c, now) > maxCompactionLag {
			o.nodeWarning(alarmCompaction, node, readLog(node), "compaction on %s is behind, so long queries are slower: the oldest of %d pending jobs has been due since %s", node, c.GetPendingJobs(), state.TimeText(c.GetDueMs()))
		}
		if unerased := c.GetUnerased(); unerased != nil {
			next := Step{When: "on a machine with room for two blocks", Command: "muster bucket erase --objstore.config-file /etc/muster/objstore.yml"}
			o.warn(alarmCompaction, []Step{next}, "%s cannot erase deleted series from %d of the bucket's blocks, including %s of tenant %s: check its free disk space, or run `muster bucket erase`", node, unerased.GetCount(), cmp.Or(c.GetUnerasedBlock(), "blocks"), unerased.GetExample())
		}
	}
	if len(denied) > 0 {
		next := Step{When: "if a Thanos Compactor runs", Command: "muster settings set history=read"}
		o.warn(alarmCompaction, []Step{next}, "%s cannot compact or delete blocks, because a test deletion failed: %s; allow deletions in the whole bucket, or run a Thanos Compactor and `muster settings set history=read`", state.ShortList(denied), cause)
	}
}

// BucketErasureWaitsFor describes the automatic erasure of a tenant's blocks. It returns nil if that needs a command.
func BucketErasureWaitsFor(healths []*clusterpb.Health, tenant string, isExpiry bool) []string {
	node := compaction.NodeFor(compaction.ReadyNodes(healths), tenant)
	for _, h := range healths {
		if h.GetReport().GetNode() == node && isExpiry {
			return []string{node + " replaces the affected blocks in the bucket; a block that is too large for it needs `muster bucket erase`"}
		}
		if h.GetReport().GetNode() == node && compactionOf(h).GetUnerased().GetExample() != tenant {
			return []string{node + " replaces the affected blocks in the bucket, and the originals are deleted 48 hours later; `muster cluster status` shows any obstacle"}
		}
	}
	return nil
}
