// Package budget bounds what reads take of a node, so that queries never cost
// writes. Everything that reads charges it: PromQL queries, the members' reads of
// each other, and Thanos' StoreAPI.
//
// Memory is the part of the node's memory budget that reads may use, and an Account
// is what one read has charged to it. Gate bounds how many reads run at once. Both
// are shared fairly between tenants. Patterns and ParseMatchers charge expressions before
// they are parsed, and Account.Querier charges lookups in a TSDB's index.
//
//	0 ─────────────── 5/8 ──── 3/4 ──── 7/8 ──── memory used of the node's budget
//	queries are served  they fail  writes get 503  replicated writes, too
//
// A read charges memory before it uses it. If a charge does not fit, that read fails
// and no other, with an error that says what to ask for instead.
package budget
