// Package datadir opens and locks a node's data directory.
//
// A store is the data in one such directory. It is identified by the random ID in the file
// store_id, so the cluster can distinguish a node that kept its samples from a node with a new
// disk.
//
// Open guards against three operator mistakes: running two processes in one directory, starting
// while the data disk is not mounted, and running as root in the directory of a service user.
//
// # Files with gaps and progress
//
// These files are JSON. Numeric times are Unix milliseconds, and a tenant key is <id>.<incarnation>.
//
//   - tenants/run.json: the machine's boot_id, the last fsync (synced), and whether the shutdown was clean and
//     manifests were maintained. An unclean run with another boot ID means a power cut
//   - tenants/gaps.json: per tenant key (ID * for all tenants), inclusive ranges from mint to maxt, with their cause
//     (power_cut, damaged_block), detection time (noticed) and repair state (fetched, refetched)
//   - backfill.json: per revision of a copy assignment: the watermark from which samples are copied, when it last
//     advanced, and remaining gaps
//   - usual.json: usual_bytes, by tenant ID; small tenants are omitted
//   - dropped.json: per tenant key, the fields of Drops in state.proto: before, discarded_before and early
//   - holdings.json: the last start or stop (running), the outages of all members (Begin, End), and per tenant key
//     the end of the expired blocks; tagged is absent up to release 0.7.0
//   - uploaders.json: the members' last 4,096 uploaders (tagged), and the period of their untagged IDs
//   - adopted/<store>/: see cluster/decommission/adopted.go
package datadir
