// Package ruler evaluates the tenants' recording and alerting rules with Prometheus' rules package.
//
// The control state holds the rule files and the evaluators, from which every node derives the owner of each
// group. For each timestamp, the owner
//
//  1. obtains a read point from the leader, and checks that it is still the owner;
//  2. evaluates the rules in batches, and writes each batch's results to a quorum;
//  3. queues the notifications;
//  4. writes the group's checkpoint series.
//
// A node keeps nothing on its disk. After a crash before step 4, the next owner repeats the timestamp, and reuses
// the values that are already stored. It restores the alerts by evaluating the last checkpoint again (takeover.go).
//
// The package calls Rule.Eval itself, because Group.Eval can neither retry a rule nor survive a template's panic.
package ruler
