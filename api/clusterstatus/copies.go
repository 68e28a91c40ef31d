package clusterstatus

import (
	"cmp"
	"strings"

	"github.com/muster-metrics/muster/cluster/health"
)

const acceptLossCommand = "muster cluster accept-loss"

// addCopies adds alarms for tenants whose samples are under-replicated, unreadable or lost.
func (o *Status) addCopies(c *health.Coverage) {
	members := []Step{{When: "shows which nodes are down", Command: "muster cluster members"}}
	for _, f := range c.Findings {
		switch {
		case !f.IsProblem():
			o.warn(alarmFewCopies, nil, "%s", f)
		case f.Kind == health.Lost:
			o.problem(alarmLostSamples, []Step{{When: "if the samples cannot be restored from a backup", Command: acceptLossCommand}}, "%s; after `%s` queries succeed with a warning", f, acceptLossCommand)
		case f.Kind == health.Repairing:
			o.problem(alarmRepairing, members, "%s", f)
		default:
			o.problem(alarmUnavailable, members, "%s", f)
		}
	}
}

func (s clusterView) checkCopies() check {
	next := "start the nodes that are not responding, and wait for the repairs that `muster cluster status` shows"
	if len(s.textsOf(alarmLostSamples)) > 0 {
		next = "if the samples cannot be restored from a backup: " + acceptLossCommand
	}
	fine := cmp.Or(strings.Join(s.textsOf(alarmFewCopies), "; "), "all tenants can be read, and no store is missing samples")
	return result("copies", fine, nil, next)
}
