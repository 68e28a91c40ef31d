// Package history reads one tenant's blocks in the bucket, and proves that it has read all of them. It reads
// them directly (direct.go), unless the node has Thanos Store Gateways. Both ways share the plan and the filters.
//
// A gateway omits the blocks that it has not loaded without an error. A read through gateways has these steps:
//
//  1. Select the blocks that the catalogue requires (plan.go). If there are none, stop.
//  2. Ask the gateways for their blocks and their time range, through a hint of LabelValues (view.go).
//  3. Replace each absent block with blocks that have the same compaction sources (cover.go).
//  4. Read the blocks by their IDs (read.go).
//  5. Repeat step 2. If a block has disappeared, start again once.
//
// A shard is a list of gateways that serve the same blocks, of which a read normally uses one. The
// responses may overlap and may be in any order. Uploads rename a series' own tenant and replica labels,
// and reads restore them (renamed.go).
//
// The client polls each gateway's health for the cluster status (endpoint.go), and cancels the reads of a
// gateway or bucket that hangs (watchdog.go). Package prom merges the result with the members' series.
package history
