package testbed

import (
	"os"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// The log messages with which a node reacts to a partial failure.
const (
	LogAbandoned = "abandoning leadership"
	LogWithdrawn = "node is impaired and not ready"
)

// Impairments returns the lines of a node's log that contain LogAbandoned or LogWithdrawn.
func Impairments(n *fleet.Node) (lines []string, err error) {
	text, err := os.ReadFile(n.LogFile())
	for line := range strings.SplitSeq(string(text), "\n") {
		if strings.Contains(line, LogAbandoned) || strings.Contains(line, LogWithdrawn) {
			lines = append(lines, line)
		}
	}
	return lines, err
}

// RequireNoImpairment records a failed check for each impairment that a node has logged.
func (r *Run) RequireNoImpairment() error {
	for _, n := range r.Fleet.Nodes {
		lines, err := Impairments(n)
		if err != nil {
			return err
		}
		for _, line := range lines {
			r.Found("%s has working links and a working disk, but logged: %s", n.Name, line)
		}
	}
	return nil
}
