package clusterstatus

import (
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// SecondClusterAdvice describes how a node that has created a cluster by mistake returns to its
// former cluster.
const SecondClusterAdvice = "if the node lost its data directory, restart it with an empty one and without --init-single, " +
	"then run `muster cluster join --replace` or, if no other member is left, `muster cluster init --from-snapshot` with the backup"

// rejoinStep returns the command with which a node that has lost its data directory becomes a member again.
func rejoinStep(node string) Step {
	return Step{When: "after a restart with an empty data directory and without --init-single", On: node, Command: "muster cluster join --replace --token T HOST:PORT"}
}

// addTakenAddresses warns of each unresponsive member at whose address another cluster responds.
func (o *Status) addTakenAddresses(healths []*clusterpb.Health) {
	shown := map[string]bool{}
	for _, h := range healths {
		for _, taken := range h.GetReport().GetTakenAddresses() {
			name := taken.GetMember()
			if !alive(h) || shown[name] || alive(health.Of(healths, name)) {
				continue
			}
			shown[name] = true
			o.warn(alarmSecondCluster, []Step{{Command: "muster token create --role node"}, rejoinStep(name)},
				"another cluster (%s) answers at %s, the address of %s, and writes to that node do not reach this cluster: "+
					"restart it with an empty data directory and without --init-single, then run `muster cluster join --replace`",
				taken.GetCluster(), taken.GetAddress(), name)
		}
	}
}

// addOtherBackups warns if --init-single has just created this cluster on the bucket of an older cluster.
func (o *Status) addOtherBackups(healths []*clusterpb.Health) {
	for _, h := range healths {
		backups := h.GetReport().GetOtherBackups()
		if len(backups) == 0 || !alive(h) {
			continue
		}
		name := h.GetReport().GetNode()
		restore := Step{When: "instead, if no other member is left", On: name, Command: "muster cluster init --from-snapshot FILE"}
		o.warn(alarmSecondCluster, []Step{rejoinStep(name), restore},
			"%s created this cluster with --init-single less than a day ago, but the bucket has another cluster's backups (%s): %s",
			name, state.ShortList(backups), SecondClusterAdvice)
	}
}
