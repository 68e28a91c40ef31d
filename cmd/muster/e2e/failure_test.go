package e2e

import "github.com/muster-metrics/muster/api/admin"

// The documented exit codes.
const (
	exitOK = iota
	exitFailed
	exitUsage
	exitUnhealthy
	exitConflict
	exitDenied
	exitNoLeader
)

// failure is the error that a command prints with -o json.
type failure struct {
	Text            string `json:"error"`
	Since, Next     string
	Voters, Missing []string
	Unreachable     []admin.UnreachableVoter
}
