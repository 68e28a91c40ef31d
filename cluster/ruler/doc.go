// Package ruler evaluates the tenants' recording and alerting rules with Prometheus' rules package.
//
// The control state holds the rule files and the evaluators, from which every node derives the owner of each
// group. For each timestamp, the owner
//
//  1. obtains a read point from the leader, and checks that it is still the owner;
//  2. evaluates the rules in batches, and queues each rule's notifications;
//  3. writes each batch's results to a quorum, or keeps them for a retry (outbox.go);
//  4. writes the group's checkpoint series, once all earlier results are stored.
//
// A node keeps nothing on its disk. After a crash, the next owner repeats the timestamps since the last checkpoint,
// and reuses the values that are already stored. It restores the alerts by evaluating that checkpoint again
// (takeover.go).
//
// While senders' samples are outstanding, alerts are held (hold.go), and some recording rules wait (waiting.go)
// until their own inputs have arrived (watermarks.go).
//
// The package calls Rule.Eval itself, because Group.Eval can neither retry a rule nor survive a template's panic.
package ruler
