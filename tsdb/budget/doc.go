// Package budget limits the memory that reads use on a node, so that queries never cause writes
// to fail. All reads are charged to it: PromQL queries, reads between members, and Thanos StoreAPI
// calls.
//
// Memory is the part of the node's memory budget that reads may use, and an Account tracks the
// memory charged by one read. The memory is shared fairly between tenants. Patterns and
// ParseMatchers charge for regular expressions before they are parsed, and
// Account.Querier charges for lookups in a TSDB index. Only heap memory is charged: bulk data goes
// to a temporary file (Account.Spill).
//
// As the process uses more of the node's budget, requests are limited in this order (see package memory):
//
//	LimitLargeReads   queries wait
//	Tight             writes get 503, not counting the memory of reads (Memory.Collected)
//	RefuseMembers     replicated writes are refused too
//
// A read charges for memory before using it, and a charge never blocks. If the read could not fit
// even alone, the error suggests how to make the request smaller. Otherwise the error is ErrBusy: a
// query then releases everything, waits for a reservation (Memory.Wait), and runs again. Reads for
// other members never wait, and waiting queries hold no memory, so there is no deadlock.
//
// The queue of waiting queries is first in, first out within a tenant, and round-robin between tenants. The querying
// node retries a read that another member has refused as busy. While reads use under 1/8 of their memory, large queries
// borrow some to run faster (Account.Borrow).
package budget
