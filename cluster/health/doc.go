// Package health says what the control state means together with the health reports that the
// leader collects: what can be written and read now, how many nodes may fail, and how far a
// change is. Its functions are pure. State.Apply uses none of them, so their texts may change
// between releases.
//
// Where to look:
//
//	absence.go                      which members count as available
//	availability, closedtenant      which slots take writes; the failure tolerance
//	coverage, finding               which tenants lack copies or have lost samples
//	expiry.go                       when samples count as expired
//	reportedcopies.go               the copies of each store, by the heartbeats
//	backfill.go                     whether the samples of a departing store have been copied
//	departure, forecast             how far a drain or a removal is, and what it would change
//	move, series                    how far a move is, and what it costs
//	storerepair.go                  how far a store is with fetching what it lacks
package health
