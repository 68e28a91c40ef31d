package clusterstatus

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// IsImpaired reports whether the named node runs, but counts as failed.
func (o *Status) IsImpaired(node string) bool {
	return slices.ContainsFunc(o.Nodes, func(n NodeStatus) bool { return n.Name == node && n.Impaired != "" })
}

// mendNode returns the commands that the status suggests for an impaired member.
func mendNode(m *clusterpb.Member, why *clusterpb.Impairment) []Step {
	switch why.GetCause() {
	case health.CauseDisk:
		return []Step{{When: "check its disk", On: m.GetName(), Command: "dmesg | tail -n 50"}}
	case health.CauseLink:
		return []Step{{When: "list the failing links, and check the firewalls and routes between them", Command: "muster cluster verify"}}
	default:
		return []Step{{When: "if it does not catch up, check its link to the leader", On: m.GetName(), Command: "journalctl -u muster -n 50 --no-pager"}}
	}
}

func impairmentKind(why *clusterpb.Impairment) alarmKind {
	switch why.GetCause() {
	case health.CauseDisk:
		return alarmHungDisk
	case health.CauseLink:
		return alarmBrokenLink
	default:
		return alarmStaleState
	}
}

// FailingLinks describes the links between running members whose pings fail.
func FailingLinks(healths []*clusterpb.Health) (found []string) {
	for _, h := range healths {
		for _, l := range h.GetReport().GetSelfCheck().GetFaultyLinks() {
			peer := health.Of(healths, l.GetNode())
			runs := health.HeardWithin(peer, health.RecentContact(peer)) || peer.GetImpaired() != nil
			if alive(h) && runs && (l.GetBroken() || l.GetError() != "") {
				found = append(found, fmt.Sprintf("from %s to %s at %s: %s", h.GetReport().GetNode(), l.GetNode(),
					cmp.Or(peer.GetReport().GetAddress(), "its member port"), cmp.Or(l.GetError(), "recent pings have failed")))
			}
		}
	}
	return found
}

func (s clusterView) checkLinks() check {
	fine := "all responding nodes reach each other"
	if len(s.st.Members()) < 2 {
		fine = ""
	}
	return result("links", fine, FailingLinks(s.healths),
		"every node must reach every other node's member port: check firewalls, routes and packet loss")
}
