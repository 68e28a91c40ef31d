// Package prom implements the Prometheus HTTP query API across all nodes of the cluster. Tenants
// can query their own series on any node, and operators can query all tenants. Its clients include
// Grafana and the muster command line.
//
// A member is a node of the cluster, and a store is one node's data directory. Series are hashed
// into slots, which a ring assigns to stores. A gap is a time range for which a store may have lost
// samples. A custodian is a member that keeps the store of a departed node.
//
// Start reading at API.serve. Queries run on the PromQL engine, whose storage reads from every
// member that may hold samples:
//
//	handler ─▶ engine ─▶ querier ─┬─▶ this node's Reader       ┐
//	   ▲                          ├─▶ n2's Reader (over gRPC)  ├─▶ merge of replicas
//	   │                          └─▶ n3 (not responding)      ┘
//	   └── complete? ◀── which stores responded, and their gaps
//
// The current and past slot tables determine which stores to read (cluster/coverage). A member that
// fails or times out does not stop the query. After the evaluation, the query checks that the
// responding stores include one member of every quorum that may have acknowledged a sample
// (tenantread.go). If they do not, the response is an error that lists the missing stores, or a
// partial result with a warning if the client requested that. Samples that all replicas lost in a
// power failure cause only a warning (warnings.go).
//
// The querying node reads its own series first and sends their fingerprints with its requests
// (read.FingerprintSet). The other members read all matching series, but send only the chunks that the
// querying node does not have.
//
// An aggregation of a selector is folded in one pass (folded.go). The members divide a large selector
// among them, and send their partial results (memberfold.go).
//
// Replicas agree on every sample that was acknowledged once. If a sender wrote two values for one
// timestamp, every node returns the same value. If each replica has only one of the values, the
// value on more replicas wins (package dedup). Otherwise the greater bit pattern wins, and any value
// wins over a stale marker.
//
// Remote read (remoteread.go) selects through the same querier, without the engine.
//
// Each request is listed while it runs (runningqueries.go). ClusterQueries lists and cancels the
// running queries of all members. Expensive and failed queries stay listed for an hour
// (recentqueries.go).
//
// A query reserves memory from tsdb/budget before using it: cost.go charges for the series that it
// reads, and package estimate for their evaluation. The bytes of chunks stay out of the heap.
// While other queries hold the memory, a query waits and runs again; strategy.go has all reasons for another attempt. A query with too many
// series fails before it reads chunks (precheck.go). If it is an instant aggregation, it runs again and
// keeps only the labels and samples that it needs (reducer.go). A range query continues in shorter
// pieces (rangequery.go).
//
// A long range query takes the steps whose samples have not changed from the result cache (cachedquery.go). A
// range function over a long window is computed from summaries (summarised.go), which are cached in the same way
// (cachedsummaries.go).
//
// Samples older than the tenant's retention exist only in the bucket. If the node reads the
// bucket, it is one more source of the merge (bucket.go); otherwise a response to a query that
// reaches further back includes an info message about this.
//
// # Why the leader confirms results
//
// Writes need no leader, but each query has the leader confirm its slot table. Otherwise a partitioned node could miss a
// moved slot's new replicas, and still report a complete result. The leader confirms its term with one round of
// heartbeats per batch of concurrent queries, because a lease would depend on clocks. Without a majority of voters, only
// partial queries succeed; most results would be incomplete anyway.
package prom
