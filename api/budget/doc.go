// Package budget limits the resources that reads use on a node, so that queries never cause writes
// to fail. All reads are charged to it: PromQL queries, reads between members, and Thanos StoreAPI
// calls.
//
// Memory is the part of the node's memory budget that reads may use, and an Account tracks the
// memory charged by one read. Gate limits the number of concurrent reads. Both are shared fairly
// between tenants. Patterns and ParseMatchers charge for expressions before they are parsed, and
// Account.Querier charges for lookups in a TSDB index.
//
// As the process uses more of the node's budget, requests are refused in this order:
//
//	above 5/8   queries fail
//	above 3/4   writes get 503
//	above 7/8   replicated writes are refused too
//
// A read charges for memory before using it. If a charge does not fit, only that read fails, with
// an error that suggests how to make the request smaller.
package budget
