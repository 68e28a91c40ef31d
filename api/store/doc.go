// Package store implements the store door: the port that serves the Thanos StoreAPI and Info API to
// Thanos Queriers. It returns only this node's samples; a Querier queries every node and merges the
// responses. Blocks that exist only in the bucket are served by a Store Gateway.
//
// Start reading at Server.Series. Each tenant's TSDB gets two external labels, the tenant ID and
// the node's name as the replica, and the series of all tenants are merged into one sorted stream:
//
//	          matchers ──▶ external labels {tenant, replica} ──▶ tenants
//	                                              │
//	tenant a's TSDB ──▶ labelMapper, shard ──┐    │
//	tenant b's TSDB ──▶ labelMapper, shard ──┼─▶ merge ──▶ frameWriter ──▶ stream
//	tenant c's TSDB ──▶ labelMapper, shard ──┘
//
// The stream is sorted by the final labels. Adding the same labels to every series almost preserves
// the TSDB's order, so extendedSet can stream them: it holds a series back only for later series
// whose labels start with that series' labels. Series with labels that are renamed (see package
// exported) or dropped are sorted in memory, one metric at a time.
package store
