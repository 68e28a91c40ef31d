// Package clusterstatus judges the health of a cluster from the control state and the members'
// reports. Judge returns the result of `muster cluster status`, and Verify the result of
// `muster cluster verify`. The package sends no requests and serves none: api/admin gathers the
// inputs and has the handlers.
//
// An alarm is a problem, which makes the cluster unhealthy, or a warning. Each alarm has a kind,
// which determines its section of the manual, its label in the metrics, whether it pages, and the
// check of the verification that it fails.
//
// # Files
//
//   - The status: status.go has Judge, and findings.go calls the methods that raise alarms.
//   - Alarms: alarm.go, the table in alarmkinds.go, and their counts in metrics.go.
//   - The verification: verify.go has Verify and lists the checks. A check is in the file of its
//     topic, or in checks.go. differences.go adds the comparison of samples.
//   - The effects of failed nodes: incident.go, impact.go, outlook.go, tolerance.go, zones.go and,
//     for one tenant, disruption.go.
//   - Nodes: nodefindings.go, member.go, impaired.go, pressure.go, secondcluster.go, storage.go, tls.go.
//   - Replicas: copies.go, move.go, repair.go.
//   - The bucket: bucket.go, catalogue.go, compaction.go, externallabels.go, history.go.
//   - Tenants and senders: otlp.go, refusedtenants.go, sendergroups.go, seriesretention.go,
//     stopped.go, tokens.go, untrusted.go.
//   - Rules and alerts: rules.go, alertmanagers.go, recorded.go.
//
// # Adding an alarm
//
//  1. In alarmkinds.go, add a constant and its row in alarmKinds. A warning needs only a section of
//     the manual, so write that section in docs. A problem also needs a label, a check and a paging.
//  2. Raise the alarm with Status.warn or Status.problem, in a method in the file of its topic, and
//     call the method from findings.go. A warning about one node's report needs only a case in
//     nodefindings.go.
//  3. Test it in the topic's test file. Call the method on a zero Status, as compaction_test.go does,
//     or Judge with a state from cluster/state/statetest. The cases of nodefindings.go are in verify_test.go.
//  4. For a new label, add a row to the table under MusterUnhealthy in docs/runbooks.md and a fault to
//     faultCases in cmd/muster/e2e/alerts_test.go, and raise the number of labels in metrics_test.go.
//
// The shipped alert MusterUnhealthy fires for every problem that pages, so a problem needs no rule
// of its own. Warnings raise no alert. A separate alert needs a metric, a rule in
// docs/monitoring/rules.yml, a test in docs/monitoring/rules_test.yml and a section in docs/runbooks.md.
//
// If the members do not report the fact yet, add a field to Report in proto/clusterpb, and set it in
// cmd/muster/server/report.go. A fact that
// only the responding node knows is a field of StatusInputs, which api/admin/status.go sets.
package clusterstatus
