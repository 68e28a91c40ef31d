// Package history keeps the last hour of what the console's graphs show.
//
// Every ten seconds each node notes its own figures in a ring of 360 points. Counters are noted
// as rates, so that one that begins anew does no harm. A node that starts again continues with
// the points that it had saved, at most a minute before it ended.
//
// The node that is asked for the cluster's history asks all members and merges their points by
// time. While a member did not run it received nothing, so the sum of the others is the whole.
// Two other members keep a copy of each member's points in memory, and answer for it while it is
// down, so that the past does not change. The answer names the members that are down.
package history
