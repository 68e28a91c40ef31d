package clusterstatus

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

var takeOverSteps = []Step{{When: "never in a rehearsal, and only if the other instance stays off", Command: "muster bucket take-over"}}

// addClaim adds an alarm if nodes may not change the bucket.
func (o *Status) addClaim(healths []*clusterpb.Health) {
	var refused *clusterpb.ClaimStatus
	for _, h := range healths {
		node := h.GetReport().GetNode()
		switch c := h.GetReport().GetCatalogue().GetClaim(); {
		case !alive(h) || c.GetRefusal() == "":
		case c.GetBehind() != "":
			o.nodeProblem(alarmBucketClaim, node, onNode(node, "grep OBJSTORE /etc/muster/muster.env"),
				"%s and %s use different copies of the bucket, so %s keeps its blocks instead of uploading them: give all nodes the same bucket", node, c.GetBehind(), node)
		case !refused.GetContested():
			refused = c
		}
	}
	if refused.GetContested() {
		o.problem(alarmBucketClaim, takeOverSteps, "%s; the nodes keep their blocks", refused.GetRefusal())
	} else if refused != nil {
		o.warn(alarmPendingClaim, takeOverSteps, "%s", refused.GetRefusal())
	}
}

// LostBlocks returns the summary of the bucket if it has a loss that can be accepted, or nil.
func LostBlocks(st *state.State, healths []*clusterpb.Health) *clusterpb.BucketSummary {
	s := listerOf(healths).GetCatalogue().GetSummary()
	if s.GetLostMs() <= st.Cluster().GetAcceptedBlocksMs() {
		return nil
	}
	return s
}

// LostBlocksText describes the loss in a summary that LostBlocks has returned.
func LostBlocksText(s *clusterpb.BucketSummary) string {
	return fmt.Sprintf("the bucket has lost %s that the nodes cannot replace: %s", blockCount(s.GetLost()), s.GetLost().GetExample())
}

func blockCount(blocks *clusterpb.SomeBlocks) string {
	return state.Plural(int(blocks.GetCount()), "block")
}

// addBlockFaults adds the alarms for blocks that are lost, or are about to be.
func (o *Status) addBlockFaults(st *state.State, healths []*clusterpb.Health) {
	lister := listerOf(healths)
	s := lister.GetCatalogue().GetSummary()
	log := readLog(lister.GetNode())
	add := func(alarm func(alarmKind, []Step, string, ...any), kind alarmKind, next []Step, blocks *clusterpb.SomeBlocks, format string) {
		if blocks != nil {
			alarm(kind, next, format, blockCount(blocks), blocks.GetExample())
		}
	}
	add(o.warn, alarmLostBlocks, []Step{{When: "shows the pending uploads", Command: "muster cluster blocks"}}, s.GetRestoring(),
		"the bucket has lost %s, and waits until all nodes have uploaded the samples that they still have: %s")
	if LostBlocks(st, healths) != nil {
		next := []Step{
			{When: "if the blocks cannot be restored", Command: acceptLossCommand},
			{When: "lists them; `muster bucket withdraw-loss` ends a false report", Command: "muster bucket losses"},
		}
		o.warn(alarmLostBlocks, next,
			"%s; queries of those times are not complete; if a lifecycle rule deletes old blocks, set a shorter bucket_retention", LostBlocksText(s))
	}
	add(o.problem, alarmBucketBlocks, log, s.GetOrphaned(),
		"deletion marks hide samples that no other block has, in %s such as %s: restore the replacement that a mark names, or remove the block's two marks")
	add(o.problem, alarmBucketClaim, takeOverSteps, s.GetMarkedByCopy(),
		"a copy of this cluster has marked %s for deletion, such as %s; the nodes ignore these marks, but Thanos follows them: stop the copy, and take over to remove them")
	add(o.warn, alarmLostBlocks, log, s.GetWrittenByCopy(),
		"a copy of this cluster has written %s from other blocks, such as %s, possibly without series that it has deleted: the bucket still has all inputs of that block, so take over if necessary, and move it out of the bucket")
	if s.GetBadRecord() != "" {
		o.warn(alarmLostBlocks, log, "some blocks in the bucket are not compacted: %s", s.GetBadRecord())
	}
	add(o.warn, alarmLostBlocks, log, s.GetUnreadable(),
		"the bucket does not return the meta.json of %s, such as %s, so queries of earlier times get a warning: restore the file from its archive class, or allow reading it")
}

// isMoveUnchecked reports whether the bucket's address has changed since a listing last checked all members' uploads.
func isMoveUnchecked(healths []*clusterpb.Health) bool {
	current := health.BucketLocations(healths)
	differs := func(r *clusterpb.Report) bool {
		checked := r.GetCatalogue().GetLocations()
		return checked != "" && current != "" && checked != current
	}
	if lister := listerOf(healths); lister != nil {
		return differs(lister)
	}
	return slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return alive(h) && differs(h.GetReport()) })
}

// checkHistory fails if the bucket may lack blocks after a move.
func (s clusterView) checkHistory() check {
	if !isMoveUnchecked(s.healths) {
		return result("history", "", nil, "see `muster cluster status`")
	}
	return check{
		Name:   "history",
		Detail: "the bucket's address has changed, and it has not been checked for the blocks of all nodes yet",
		Next:   "keep the old bucket, and repeat this command when all nodes have run for two minutes",
	}
}
