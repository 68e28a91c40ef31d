// Package decommission implements a node's part in its own removal, and migrates the blocks that
// releases before 0.4.0 handed to it (Custodian).
//
// A store is one node's data directory. Series are hashed into slots, and an epoch is a period in
// which a slot had a fixed set of replicas. A copy target is a store that must copy an epoch.
//
// A removal has the following steps. Each step first checks what has already been done, so that any
// process and any leader can resume it after a crash:
//
//	leader      moves the node's slots away and closes its epochs
//	Evacuator   waits for the last write, compacts the heads, uploads the blocks and commits EmptyStore
//	leader      assigns copy targets to the node's epochs (coverage.Planner)
//	targets     fetch the epochs, preferably from the leaving node (repair.Copier)
//	leader      removes the member once health.StillNeeded reports nothing
package decommission
