package clusterstatus

import (
	"fmt"
	"strings"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addStorage adds alarms for damaged blocks and for tenants whose TSDB too few replicas can open.
func (o *Status) addStorage(st *state.State, healths []*clusterpb.Health) {
	for _, c := range health.ClosedTenants(st, healths) {
		o.problem(alarmClosedTenant, readLog(c.Nodes[0]), "%s", closedTenantText(c))
	}
	for _, h := range healths {
		r := h.GetReport()
		if alive(h) && len(r.GetDamagedBlocks()) > 0 {
			o.nodeWarning(alarmLocalBlocks, r.GetNode(), onNode(r.GetNode(), "ls -l "+r.GetDamagedBlocks()[0].GetFolder()), "%s: the node skips them, and other replicas, if any, serve their time range; %s", damagedText(r), damagedAdvice)
		}
	}
}

const damagedAdvice = "replace each block with an intact copy, or delete its directory: see \"A block is damaged\" in docs/recover.md"

// damagedText lists a node's damaged blocks.
func damagedText(r *clusterpb.Report) string {
	var all []string
	for _, b := range r.GetDamagedBlocks() {
		all = append(all, fmt.Sprintf("%s of tenant %s (%s)", b.GetBlock(), b.GetTenant(), b.GetCause()))
	}
	if more := r.GetDamagedBlocksTotal() - int64(len(all)); more > 0 {
		all = append(all, fmt.Sprintf("and %d more", more))
	}
	return fmt.Sprintf("%s has damaged blocks: %s", r.GetNode(), strings.Join(all, ", "))
}

func closedTenantText(c health.ClosedTenant) string {
	slots := "slots"
	if c.Slots == 1 {
		slots = "slot"
	}
	return fmt.Sprintf("tenant %s: writes to %d %s get 503, because %s cannot open it: %s", c.Tenant, c.Slots, slots, strings.Join(c.Nodes, ", "), c.Cause)
}

func (s clusterView) checkBlocks() check {
	next := damagedAdvice
	if len(s.textsOf(alarmClosedTenant)) > 0 {
		next = "see the logs of these nodes"
	}
	return result("blocks", "no node has reported damage; muster bucket verify reads the bucket's checksums", nil, next)
}
