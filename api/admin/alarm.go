package admin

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

	failedNode bool
}

// Step is a command that resolves an alarm or shows its cause.
type Step struct {
	When    string `json:"text,omitempty"` // when or why to run the command
	On      string `json:"on,omitempty"`   // node, or list of nodes, on which to run the command; "" means any node
	Command string `json:"command"`
}

// problem adds an alarm to the status that makes the cluster unhealthy.
func (o *Status) problem(kind problemKind, next []Step, format string, args ...any) {
	o.problemCounts[kind]++
	text := fmt.Sprintf(format, args...)
	o.Problems = append(o.Problems, text)
	failedNode := kind == problemNodeDown || kind == problemNodeImpaired
	o.Alarms = append(o.Alarms, Alarm{Problem: true, Text: text, Next: append([]Step{}, next...), Manual: problemSections[kind], failedNode: failedNode})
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
	case a.failedNode:
		return 0
	case a.Problem:
		return 1
	default:
		return 2
	}
}

// problemOf returns a function like warn that adds problems of one kind.
func (o *Status) problemOf(kind problemKind) func(next []Step, format string, args ...any) {
	return func(next []Step, format string, args ...any) { o.problem(kind, next, format, args...) }
}

// warn adds an alarm that needs attention but leaves the cluster healthy.
func (o *Status) warn(next []Step, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	o.Warnings = append(o.Warnings, text)
	o.Alarms = append(o.Alarms, Alarm{Text: text, Next: append([]Step{}, next...)})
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
