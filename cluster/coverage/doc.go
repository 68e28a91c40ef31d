// Package coverage decides whether the copies of a slot's history contain every acknowledged
// sample. Queries, the status, `cluster verify` and the guards all use View.Judge, so they cannot
// disagree. They differ only in their input: a query has the answers of the members, and the
// status has their heartbeats. All functions are pure.
//
//	source.go     where the samples of a tenant may be
//	judge.go      the verdict about each part of a source
//	refill.go     whether a replica that has fetched from the others may end its gap
//	tolerance.go  how many nodes may fail
//	targets.go    which stores backfill the epochs that lack copies
//	answer.go     a store's copy, from the answer to a read
//	report.go     a store's gaps in the size of a heartbeat
package coverage
