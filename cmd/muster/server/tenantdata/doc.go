// Package tenantdata applies the lifecycle of tenants in the control state to their data on this
// node: which TSDBs are open, which directories are removed, and whose blocks are uploaded. It also
// drops blocks for disk space, which the control state must record first (see Dropper).
//
// A tenant's data is keyed by its ID and its incarnation, the revision at which it was created, so
// a re-created tenant never sees the data of its predecessor. A deleted tenant keeps its data
// during the deletion delay, in which it can be restored.
//
// If a recovery loses the record of a drop, queries do not count the node until it has reported the drop again.
package tenantdata
