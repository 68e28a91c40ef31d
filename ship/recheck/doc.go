// Package recheck tells damaged blocks from passing errors of the bucket.
//
// A failed read makes its block a suspect. The node repeats the read, and the failure is confirmed if it recurs while
// the bucket works otherwise. The node then keeps repeating the read until it succeeds.
//
// Suspects are only in memory. The catalogue records confirmed damage, which the node that lists the bucket verifies
// again after a restart.
package recheck
