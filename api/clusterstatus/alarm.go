package clusterstatus

import (
	"fmt"
	"slices"
)

// Alarm is a problem or warning in the cluster status, with the steps that resolve it.
type Alarm struct {
	// Problem is true if the alarm makes the cluster unhealthy, and false for a warning.
	Problem bool   `json:"problem"`
	Text    string `json:"text"`
	Next    []Step `json:"next"`
	// Manual is the section that explains the alarm, relative to a node's URL.
	Manual string `json:"manual,omitempty"`
	// Kind is the value of the label kind under which muster_cluster_problems counts a problem.
	Kind string `json:"kind,omitempty"`
	// Node is set if the alarm describes the condition of one node.
	Node string `json:"node,omitempty"`

	kind alarmKind
}

func (a Alarm) isFailedNode() bool { return a.Kind == "node_down" || a.Kind == "node_impaired" }

// Step is a command that resolves an alarm or shows its cause.
type Step struct {
	When    string `json:"text,omitempty"` // when or why to run the command
	On      string `json:"on,omitempty"`   // node, or list of nodes, on which to run the command; "" means any node
	Command string `json:"command"`
}

// problem adds an alarm to the status that makes the cluster unhealthy.
func (o *Status) problem(kind alarmKind, next []Step, format string, args ...any) {
	o.add(Alarm{kind: kind, Problem: true, Next: next, Text: fmt.Sprintf(format, args...)})
}

// warn adds an alarm that needs attention but leaves the cluster healthy.
func (o *Status) warn(kind alarmKind, next []Step, format string, args ...any) {
	o.add(Alarm{kind: kind, Next: next, Text: fmt.Sprintf(format, args...)})
}

// nodeProblem is like problem, for the condition of one node.
func (o *Status) nodeProblem(kind alarmKind, node string, next []Step, format string, args ...any) {
	o.add(Alarm{kind: kind, Node: node, Problem: true, Next: next, Text: fmt.Sprintf(format, args...)})
}

// nodeWarning is like warn, for the condition of one node.
func (o *Status) nodeWarning(kind alarmKind, node string, next []Step, format string, args ...any) {
	o.add(Alarm{kind: kind, Node: node, Next: next, Text: fmt.Sprintf(format, args...)})
}

// add completes an alarm from alarmKinds, and adds it to the status.
func (o *Status) add(a Alarm) {
	a.Next = append([]Step{}, a.Next...)
	a.Manual = alarmKinds[a.kind].manual
	if a.Problem {
		a.Kind = alarmKinds[a.kind].label
		o.Problems = append(o.Problems, a.Text)
	} else {
		o.Warnings = append(o.Warnings, a.Text)
	}
	o.Alarms = append(o.Alarms, a)
}

// putFailedNodesFirst orders the alarms and the problems: failed nodes, then other problems, then warnings.
func (o *Status) putFailedNodesFirst() {
	slices.SortStableFunc(o.Alarms, func(a, b Alarm) int { return a.rank() - b.rank() })
	for i := range o.Problems {
		o.Problems[i] = o.Alarms[i].Text
	}
}

func (a Alarm) rank() int {
	switch {
	case a.isFailedNode():
		return 0
	case a.Problem:
		return 1
	default:
		return 2
	}
}

// onNode returns the advice to run a command on the given node, for use in a status alarm.
func onNode(node, command string) []Step { return []Step{{On: node, Command: command}} }

// reviveNode returns the commands that the status suggests for an unresponsive node: start it or,
// if removable is set, remove it. Removing a node requires a leader.
func reviveNode(node string, removable bool) []Step {
	next := []Step{{When: "start it", On: node, Command: "systemctl start muster"}}
	if removable {
		next = append(next, Step{When: "if it is permanently lost", Command: "muster cluster remove " + node + " --force"})
	}
	return next
}

// ringSteps returns the command that the status suggests for diagnosing a ring's under-replicated
// slots.
func ringSteps(ring string) []Step {
	return []Step{{When: "shows the affected slots and their nodes", Command: "muster ring show " + ring}}
}

// readLog returns the command that the status suggests for showing a node's most recent log lines.
func readLog(node string) []Step { return onNode(node, "journalctl -u muster -n 50 --no-pager") }
