package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxWithdrawnLosses keeps the withdrawals in the control state below 400 kB.
const maxWithdrawnLosses = 8192

func changesWithdrawals(c *clusterpb.AcceptLoss) bool {
	return len(c.GetWithdraw())+len(c.GetReinstate())+len(c.GetEnded()) > 0
}

// withdrawLosses changes which reports of missing blocks are withdrawn.
func withdrawLosses(e *edit, c *clusterpb.AcceptLoss) *clusterpb.Refusal {
	all := map[string]*clusterpb.WithdrawnLoss{}
	for _, l := range e.next.cluster.GetWithdrawnLosses() {
		all[l.GetBlock()] = l
	}
	for _, l := range slices.Concat(c.GetEnded(), c.GetReinstate()) {
		if all[l.GetBlock()].GetNoticedMs() == l.GetNoticedMs() {
			delete(all, l.GetBlock())
		}
	}
	for _, l := range c.GetWithdraw() {
		all[l.GetBlock()] = l
	}
	if len(all) > maxWithdrawnLosses {
		return Unsafe("blocks", "the cluster remembers at most %d withdrawn losses: restore blocks, or wait until their bucket_retention has passed", maxWithdrawnLosses)
	}
	byBlock := func(a, b *clusterpb.WithdrawnLoss) int { return strings.Compare(a.GetBlock(), b.GetBlock()) }
	e.setCluster(func(cl *clusterpb.Cluster) { cl.WithdrawnLosses = slices.SortedFunc(maps.Values(all), byBlock) })
	what, named := "loss withdrawn", c.GetWithdraw()
	if len(named) == 0 {
		what, named = "loss reinstated", c.GetReinstate()
	}
	var blocks []string
	for _, l := range named {
		blocks = append(blocks, l.GetBlock())
	}
	e.setEvent(what, "", Plural(len(blocks), "block")+": "+ShortList(blocks))
	return nil
}
