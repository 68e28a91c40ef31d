// Package health combines the control state with the health reports that the leader collects. It
// computes which slots can be written and read, how many nodes may fail, and the progress of
// drains, removals, moves and repairs. All functions are pure. State.Apply calls none of them, so
// their messages may change between releases.
//
// A store is a node's data directory, and a slot is a hash range of a ring's series. An epoch is a
// period in which a slot's replicas do not change. Package ring describes these terms, and package
// coverage describes gaps, copy targets and custodians.
//
// The files are:
//
//	absence.go                        which members count as available
//	availability.go, closedtenant.go  which slots accept writes; the failure tolerance
//	zones.go                          zones whose failure would break a quorum
//	coverage.go, finding.go           which tenants have under-replicated or lost samples
//	expiry.go                         when samples count as expired
//	reportedcopies.go                 the copies of each store, according to the heartbeats
//	backfill.go                       whether a departing store's samples have been copied
//	departure.go, forecast.go         the progress and predicted effects of a drain or removal
//	move.go, series.go                the progress and cost of a slot move
//	storerepair.go                    a store's progress in fetching its missing samples
//
// A heartbeat names up to 128 tenants with gaps or unreadable files. Beyond that, findings may also list unaffected
// tenants.
package health
