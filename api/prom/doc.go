// Package prom is Prometheus' query API over all nodes of the cluster. Tenants query their
// own series on any node, and the operator queries those of all tenants. Grafana and the
// muster command line are its clients.
//
// Begin with API.serve. A query runs on PromQL's engine, whose storage reads from every
// member that may hold samples:
//
//	handler ─▶ engine ─▶ querier ─┬─▶ this node's Reader      ┐
//	   ▲                          ├─▶ n2's Reader (over gRPC)  ├─▶ merge of replicas
//	   │                          └─▶ n3 (does not answer)     ┘
//	   └── complete? ◀── which stores answered, and what they lack
//
// The slot tables, former placements included, name the stores to ask (cluster/coverage). A
// member that fails or is silent does not stop the query. Afterwards ring.Table.Complete
// checks whether the stores that answered include one of every quorum that may have
// acknowledged a sample (tenantread.go). If not, the answer is an error that names what is
// missing, or partial with a warning if the client asked for that. What power cuts have taken
// from all replicas is only a warning (warnings.go).
//
// This node reads its own series first and sends their fingerprints along (known.go). The others
// read all that they have, and send only the chunks that are not among them.
//
// Replicas agree on every sample that was acknowledged once. If a sender wrote two values
// for one timestamp, every node shows the same one: the value that more replicas have if they
// have one each (votes.go), and otherwise the greater bit pattern, and never a stale marker if
// there is a value.
//
// Each request is listed while it runs (runningqueries.go). ClusterQueries lists and cancels
// those of all members.
//
// A query charges its memory to api/budget before it uses it: cost.go for the series that it
// reads, meter.go for their evaluation. Samples that are
// older than the tenant's retention are only in the bucket, behind a Store Gateway; an
// answer that reaches further back says so in its infos.
package prom
