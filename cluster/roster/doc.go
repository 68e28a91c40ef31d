// Package roster tracks the cluster's members, their addresses and their liveness.
//
// Members decides which nodes may connect to this node, and resolves their addresses. Liveness
// comes from three sources:
//
//   - Contacts holds the reports that members have sent to this node. The leader bases its
//     decisions on a snapshot of them (Table).
//   - View holds the health of all members as last reported to this node by the leader.
//   - Sightings holds the time at which any node last had contact with each member. It survives
//     restarts and is shown to operators.
//
// None of this information enters the Raft log.
package roster
