// Package life has tests in which complete nodes (Raft, gRPC over TLS, the TSDB and a bucket) run
// for days on a virtual clock, with faults and operator actions chosen from a random seed.
// TESTING.md describes how to run them.
//
// Work takes no time on the virtual clock, so these tests cannot cover clock skew, frozen
// processes, slow disks, memory limits or a crash in the middle of an operation. scripts/robust and
// each package's crash tests cover those cases.
//
// Three to five complete nodes run in one process. Four tenants in two rings (replication factors 3
// and 2) send floats, native histograms and late samples, and record the acknowledged samples in a
// ledger. One tenant has one shard and one uses all slots. The other two change their shards, also
// during outages and copying, and one of them has durability: write. Some actions add a temporary tenant.
//
// The nodes merge their local blocks into four and eight hours. A run of several days fails without such a merge.
//
// The nodes pack blocks after four hours, but one member only after twelve, so queries and repairs compare packed with
// plain replicas. A run of several days fails unless a block was packed and a recovery has had replicas of both kinds.
// It ends with conflicting values for packed samples, their erasure, and the repair of a packed block's truncated chunk
// file. Then TestALaterBucketGetsPlainBlocks adds a bucket to nodes that have packed blocks.
//
// The nodes fold even the smallest selectors. Two of three nodes divide their folds among the members.
//
// A simulated Compactor merges adjacent and overlapping blocks in the bucket, marks them and deletes
// them later. Up to half of the nodes read the bucket through the test kit's Store Gateway.
// The flag -history, or else the seed, chooses the setting history:
//
//   - off (seeds 3, 8, 13 and so on): the other nodes do not read the bucket, so that it cannot hide
//     samples that the members fail to return.
//   - read (seeds 5, 10, 15 and so on): the other nodes read the bucket themselves.
//   - manage: the nodes also compact, erase and delete blocks. Even seeds have three nodes, no Compactor
//     and no gateway. Marked blocks stay for 3 hours, or for the real 48 hours in runs of 14 days or more.
//     The test ages the files of marks and unfinished uploads, because the bucket uses the real clock.
//
// # Actions
//
// The seed determines the order and duration of the actions. The list has every operator command
// that changes placement or data. A test fails if an action does not run its commands, or if a new
// command is neither listed here nor declared harmless in commands_test.go.
//
//   - stop: a node stops.
//   - kill: one or two nodes are killed.
//   - blackout: all nodes are killed.
//   - power: all nodes or one lose power during writes, and unsynced bytes are lost: all at first, later a random part.
//   - partition: links fail in one or both directions.
//   - link: two nodes lose their packets in one or both directions, or the connections that one of them opens.
//     A token is revoked and conflicting values are sent meanwhile.
//   - port: like link, but no member can connect to the leader, or to a follower.
//   - tolerance: all rings get three replicas, and a link or port fails for a while. A node is killed during or after
//     the fault, once the status has claimed a failure tolerance for a minute.
//   - zone: the nodes get new zones; one fails once the status has no warning about zones. Runs
//     "cluster set --zone --weight", "ring rebalance".
//   - bucket: the bucket fails.
//   - expiry: the bucket fails for longer than a retention, and the expired samples need a
//     copying. Runs "ring create", "ring set --nodes", "ring delete", "tenant delete --now".
//   - drain: a node is drained and restarted. Runs "cluster drain", "cluster undrain", "ring set
//     --write-quorum".
//   - replace: one node joins and one is removed. Runs "cluster join", "cluster remove".
//   - disk: a node rejoins with an empty disk; a node may crash or be removed during the copying.
//     Runs "cluster join --replace", "cluster accept-loss".
//   - files: a tenant's WAL, block or directory is deleted, or a block is corrupted.
//   - recover: the quorum is recovered on a node that may have missed changes; a node may be lost.
//     Runs "cluster recover", "cluster join --reset-control-state", "cluster remove --force".
//   - restore: a new node starts from a backup that lacks shards, moves and a tenant; some or all
//     nodes return. Runs "cluster init --from-snapshot", "bucket take-over".
//   - rollback: a backup undoes changes in the running cluster. Runs "settings set", "tenant
//     apply", "ring import", "rules apply", "snapshot restore --prune".
//   - factor: a ring's replication factor changes by one, and back. Runs "ring set
//     --replication-factor".
//   - move: a tenant moves to another ring. Runs "tenant set --ring".
//   - shards: shards change to auto, 1, 2, 8 or all. Runs "tenant set --shards".
//   - deferral: a working tenant is given shards on stopped nodes.
//   - limit: new series exceed a tenant's limit while its shards grow.
//   - conflict: a replica that missed samples is sent other values for them.
//   - delete: a tenant is deleted, and restored or created again. Runs "tenant delete", "tenant
//     undelete", "tenant create".
//   - retention: a retention is halved for a while. Runs "tenant set --retention".
//   - space: one or all disks are full, sometimes with a crash or a bucket outage.
//   - memory: a node measures 70 to 90 % of its budget.
//   - explosion: a tenant creates series until it is stopped. No other tenant may be refused for memory.
//   - gateway: the gateway lags, lacks blocks, restarts with --min-time or --max-time, drops its blocks
//     during a read, and is down; nodes or the bucket may fail meanwhile.
//   - import: blocks of any age are imported, sometimes twice or after an undo. Runs "bucket import --tenant",
//     "bucket undo-import".
//   - series: series are deleted and erased. They are also deleted and undeleted during other actions' outages,
//     copying, moves and restores. Runs "series delete --now", "series undelete", "bucket erase", "series forget".
//     With manage, the nodes erase without a command.
//   - keep: a tenant gets a series_retention, which stays and may become shorter. A typo in it is corrected in time.
//     Runs "tenant set --series-retention".
//   - copy: a backup is restored beside the running cluster, on the same bucket, and tenants are deleted there.
//   - revert: a bucket retention is too short until blocks are marked. Runs "tenant set --bucket-retention".
//   - vanish: an uploaded and an imported block are deleted from the bucket.
//   - switch: some or all nodes use an empty bucket for a while.
//   - quota: the bucket refuses writes.
//
// # Invariants
//
// The checks depend on the phase:
//
//   - always: complete results have every acknowledged sample, none that is deleted or was never sent, and
//     no refused value; results that warn of a drop, power cut or loss lack only samples that it can
//     have destroyed; a loss names only tenants that it can affect, and ends within 15 minutes;
//     only a full disk causes a drop; no valid sample is refused; no node logs more than 2,000
//     lines per hour; complete label lookups have every name and value of the range's series.
//   - at random times, soon after a node starts, and after conflicting values, power cuts and recoveries: a folded
//     range or instant query has the engine's values, warnings and completeness. A run fails unless it has compared
//     a fold on the members.
//   - after each export of the tenant with imports, which is repeated into one directory at random times and through
//     random nodes: the directory has every acknowledged sample once, except in skipped ranges, and no fewer samples
//     than before, unless the test has removed a block.
//   - on nodes that read the bucket: complete results also have the expired and the imported samples; results
//     become complete after the faults, except for the times of a loss or power cut; the last four hours
//     can be read while the gateway is down.
//   - after a mistake with the bucket: a sample that nobody finally deleted is returned, or the result and the status
//     report it as missing; a copy adds no mark; a full bucket is still swept.
//   - during link and port: no node accepts the token 35 seconds after its revocation; after 45 seconds the status
//     marks one end as impaired, all other nodes are ready, and each ready node serves the tenants with three replicas;
//     uploads and rules continue. Stretched timing turns these seconds into minutes.
//   - during tolerance: 45 seconds after the kill, each ready node serves the writes and queries of all tenants.
//   - during space and memory: full nodes drop their uploaded blocks, and each sample stays on a
//     node or in the bucket; a node whose series fill its memory frees them.
//   - after most actions: the cluster becomes HEALTHY and cluster verify passes; each sample that
//     was not dropped is in as many stores as the replication factor; no store has a refused value;
//     tenants with three replicas tolerate a failure again; only durability: write gets power cut
//     warnings; no node outside a tenant's shards has its series; expired samples are deleted.
//   - at the end: each sample is in the bucket; deleted tenants are removed from the nodes and
//     marked in the bucket; ended epochs expire; the Raft log is compacted and grows slowly without
//     operator actions; the heap is within 20 % of its size after the first day; goroutines,
//     connections, file descriptors and files are bounded.
//   - with manage: no node ever reports a damaged replacement; at the end, the nodes have compacted blocks,
//     each deletion of series gets erased, and no compaction, marked block or unfinished upload stays overdue.
//
// # Rules
//
// Each of the four tenants has a group with a recording rule, a firing alert and a pending alert, unless -rules=false
// is set. A mock Alertmanager ends alerts at their endsAt. No result may be missing, no "for" may start again, no alert
// may resolve, and groups must have caught up 45 seconds after a node fails or returns. Stretched timing makes that 45
// minutes, so the groups run every 15 minutes, and their alerts outlast a failover.
//
// Only the simulation's own actions excuse a violation, and most evaluations must be checked without an excuse:
//
//   - An outage delays a group: its tenant is deleted, or a node has a fault while the tenant has fewer than three
//     replicas or another node may be unrepaired. It includes the time to resume. A failover alone excuses nothing.
//   - An outage excuses the evaluations more than an hour before its end, or all if it exceeds four hours, because
//     the checkpoint may be gone. It excuses an alert's end if it exceeds the alert's remaining validity.
//   - A loss excuses the evaluations and alerts around it: a recovery, a deletion of all series, an import of the last
//     minutes, and a power cut or lost disk that can destroy the tenant's samples.
//
// The 15 minutes for which a node resends alerts without evaluations are not stretched, so only
// TestRulesSurviveFailuresWithProductionTiming covers the resending.
//
// # Alerts
//
// TestLife and TestCalm evaluate the shipped alert rules, unchanged, on the members' metrics. An action ends with its
// repair, including the commands that a runbook names. No alert may fire later than 30 minutes after that, until the
// next action. Stretched timing turns one of these minutes into an hour. Each recovery waits until no alert fires or is
// pending. The exceptions are in alerts_test.go: the longer times that runbooks name, and two causes that TestLife
// never repairs, namely certificates for three days and the ring with two replicas.
//
// # Calm mode
//
// TestCalm uses production's timing and one ring with three replicas. Each run has all of these actions:
//
//   - restart: all nodes restart in turn, with or without a drain.
//   - pause: all packets of the leader, and then of any node, are held for up to 90 seconds. Its timers keep running.
//   - replace: one node joins and one is removed.
//   - maintenance: a drained node is down for up to 47 minutes, and a node without a drain for up to 17.
//   - alertmanager: one of two Alertmanagers is down for up to 58 minutes.
//   - blip: for under a minute each, the bucket returns 503, 404 or a maintenance page, or hangs, while queries read it.
//
// Meanwhile four senders of three tenants lag by up to 3.5 minutes and restart. Two of them keep office hours, with
// nights of 17 to 57 minutes. No critical alert may fire, nor MusterTenantStopped or MusterRuleGroupsLate. Each sender
// has a recording rule, whose results must be readable two minutes after they are due and their input has arrived.
// Nothing excuses a delay. A fourth tenant has the ledger and the rules of TestLife.
//
// # Variants
//
// With LIFE=-production, three days take 19 CPU-minutes, and the heap check excludes ended epochs,
// because one move of 4,096 slots adds 5 % to the heap.
//
// In make mutations, TestSabotageIsCaught breaks quorum counting, repair, uploads, the warning about
// dropped blocks, early compaction, the check of the gateway's blocks, the claim on the bucket, the search for missing
// blocks, the takeover of rule groups, the status of links, label lookups, exports, the comparison of hashes in a fold
// and a value of a packed block in turn, and expects the matching check to fail.
// TestSabotagedAlertingIsCaught does the same for the checks of alerts and of the calm mode,
// TestTheModelNeedsEachRule for the rules that the model in cluster/health checks, and
// TestEachSafeguardHasATest for the safeguards of sweeps and of the read index.
package life
