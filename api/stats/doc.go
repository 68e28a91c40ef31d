// Package stats keeps the last hour of the statistics that the console shows as graphs.
//
// Every ten seconds, each node records its own statistics in a ring buffer of 360 points. Counters
// are recorded as rates, so that counter resets do no harm. After a restart, a node continues from
// its saved points, which are at most a minute older than the end of the previous process.
//
// The node that receives a request for the cluster's history collects the points of all members and
// merges them by time. A member receives no traffic while it is down, so the sum over the other
// members is the cluster's total. Two other members keep an in-memory copy of each member's points
// and serve it while that member is down, so that past values do not change. The response lists the
// members that are down.
package stats
