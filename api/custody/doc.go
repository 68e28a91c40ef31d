// Package custody has what a node does when it is being removed, and what it does with the blocks that an
// older release has given it.
//
// A removal has these steps. Each first looks at what is done already, so that any process and any
// leader can continue it after a crash:
//
//	leader        moves the node's slots away, and closes its epochs
//	Evacuator     waits for the last write, cuts the heads, ships the blocks, and commits EmptyStore
//	leader        assigns backfill targets to the node's epochs (coverage.Planner)
//	targets       fetch the epochs, first of all from the leaving node (repair.Backfiller)
//	leader        removes the member once health.StillNeeded has no objection
//
// Until cluster version 4, a leaving node sent its blocks to a custodian, and a custodian rebuilt a lost
// store. The Custodian answers reads for such blocks, which are in adopted/, until targets have copied
// them. Then it ends its custody, and removes the blocks.
package custody
