// Package scenarios implements the parts of `make robust`. Each part runs on a cluster of real
// processes (see package testbed), injects faults, and checks the responses:
//
//	consistency.go  clients change tenants while nodes fail; the history must be linearizable
//	leader.go       how long changes wait for a new leader
//	changes.go      how long changes take
//	writes.go       samples acknowledged while nodes are killed are counted afterwards
//	limits.go       tenants exceed their series limit
//	explosion.go    one metric exceeds its series limit
//	growth.go       one node joins and another leaves under load
//	storm.go        one tenant sends as fast as it can
//	heal.go         stores miss samples and are repaired from other replicas
//
// healscenarios.go defines the faults that make stores miss samples, and heallatency.go limits the
// latency of writes meanwhile. storecheck.go compares each store's samples with the acknowledged
// samples. tenantmix.go writes for tenants whose shards differ and change.
//
// The consistency check consists of:
//
//	traffic.go  clients that create, change and read tenants through every node
//	faults.go   the faults injected meanwhile
//	history.go  records every call and response, and checks the order of their revisions
//	model.go    checks that the calls for each tenant are linearizable
//	remains.go  checks the data directories and logs of the killed processes
//
// In leader and writes, one tenant has one shard, one uses all slots, one gets a random number of
// shards every few seconds, and one outgrows its automatic shards. Shards also change during the
// faults of limits and heal. In fencing and growth, tenants use all slots.
//
// # Backlog
//
// 100,000 series get eight minutes of late samples, and are then replaced twice, on nodes with too
// little memory for either. Every sample must be stored without an operator. Memory must stay
// within the budget, or within 5/4 of it while in-order heads are compacted.
//
// # Consistency
//
// porcupine checks that each tenant's history is linearizable. In addition, revisions must never
// decrease, all nodes must end with the same control state and Raft log, each term must have one
// leader, and cluster verify must pass on every node. make robust ONLY=consistency ROBUST="--reads
// local" must fail, which shows that the check detects stale reads.
//
// # Growth
//
// Three and then five nodes, with replication factor 3, receive 100,000 series at half of their
// measured capacity. The p99 of writes during the join and the removal must be at most three times
// the larger of those before and after; the aim is 1.5 times. Latency is measured from each request's scheduled time, so a stall counts for
// every request that it delays. As root on Linux, each node gets an equal cgroup CPU quota, because
// a real joining node brings its own CPUs. ROBUST="--cores 0" disables the quota. --rate and
// --series set the load, --pace sets move_series_per_second, and --profile saves CPU profiles.
//
// # Storm
//
// Four tenants write 4,000 samples per second to nodes with 512 MiB of memory, while a fifth writes
// as fast as it can with 64 senders. In some phases, a node is frozen or killed. The steady
// tenants' p99 must be at most 1.5 times that with the last release, which gets the same load first.
// The aim is a p99 below the fifth tenant's median. That tenant then sends new series until all nodes
// throttle it, and the run measures how soon they are accepted again.
//
// # Heal
//
// Twenty tenants with 1, 2, 8 or all shards write 20,000 samples per second to 50,000 series, and
// every tenth request has samples that are minutes to an hour old. One node misses these writes for
// ten minutes. The test then reads each store separately over the StoreAPI. It fails if an
// acknowledged sample in the store's slots is missing, duplicated or has the wrong value, or if the
// store has a sample that belongs to other nodes.
//
//   - calm: none for three times --away, while blocks are written and compared.
//   - killed, frozen: a node is killed or frozen, and returns.
//   - alone: like killed; then the other nodes stop, and it must serve the period that it missed.
//   - resharded: like killed, on five nodes, while four tenants change their shards; each sample
//     must be in any three stores. On three nodes, shards change in every scenario.
//   - mute, deaf: a node's outgoing or incoming traffic is dropped.
//   - pair: two nodes cannot reach each other.
//   - filling: a node is killed three times during its repair, then another node is killed.
//   - rolling: all nodes are drained and restarted in turn.
//   - forgotten: a node is killed, and then all nodes that recorded its missed writes. The p99 of
//     writes has the limit of growth.
//   - power: a power failure truncates a node's WALs.
//   - emptied: a node rejoins with an empty disk and --replace; then another is removed by force,
//     and queries must be complete.
//   - away: one of five nodes is down for dead_after, and a second fails. Slots move, so each
//     sample must be in any three stores.
//   - random: two or three consecutive kills, freezes or disconnections for each of SEEDS.
//
// make robust ONLY=heal SCENARIO=killed,mute runs these scenarios with faults of 30 s, at 5,000 samples
// per second and on their smallest cluster; FULL=1 restores the defaults. Each run also measures the repair's duration, its cost to the returning node, and
// write latency. The bounds on these hold only on an idle machine. The full rate needs at least
// half a core; with less, the senders fall behind and never catch up.
//
// The part heal-short runs killed and power on three nodes at a tenth of the rate, without those
// bounds.
package scenarios
