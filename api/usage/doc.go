// Package usage reports each tenant's resource usage across the cluster, and the metrics and labels
// that make up its series.
//
// The node that receives a request forwards it to all members, together with the names of the
// members that are responding. Series are hashed into slots, and each series is counted by the
// first live replica of its slot, so that the merged result counts it once. Samples are counted by
// the node that acknowledged or refused them, memory and disk by every replica, and bucket usage by
// the one node that lists the bucket's blocks.
//
// Each node caches its numbers for a few seconds, because consoles poll frequently. To sort up to
// 100,000 tenants, each member first returns the names of its largest tenants, and then the exact
// numbers for the tenants that any member named.
package usage
