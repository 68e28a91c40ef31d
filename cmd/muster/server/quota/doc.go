// Package quota derives each tenant's active series quota on this node from the control state.
//
// The limit applies to the whole cluster, but a node holds only the series in its slots, the hash
// ranges of the ring that are assigned to it. The TSDB extrapolates from the slots that Quotas
// selects, and enforces the limit. Collector exports the tenants that are close to a limit.
package quota
