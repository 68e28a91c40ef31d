package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/redact"
	"github.com/muster-metrics/muster/cluster/state"
)

// Exit codes shared by all commands.
const (
	exitOK        = 0
	exitFailed    = 1
	exitUsage     = 2 // invalid command line or flag value
	exitUnhealthy = 3 // a health check such as `cluster status` or `cluster verify` failed
	exitConflict  = 4 // the object already exists, its version differs, or the change is unsafe
	exitDenied    = 5
	exitNoLeader  = 6
)

// failure is an error with an exit code and the details that an operator needs to act on it. It has
// the same JSON form as the admin API's errors.
type failure struct {
	Code  int    `json:"-"`
	Text  string `json:"error"`
	Node  string `json:"node,omitempty"`
	Since string `json:"since,omitempty"`
	Next  string `json:"next,omitempty"`
	Field string `json:"field,omitempty"`
	// If there is no leader, Voters lists all voters, and Missing and Unreachable list the voters
	// that are not responding.
	Voters      []string                 `json:"voters,omitempty"`
	Missing     []string                 `json:"missing,omitempty"`
	Unreachable []admin.UnreachableVoter `json:"unreachable,omitempty"`
	Serving     uint64                   `json:"serving_revision,omitempty"`
	Writes      string                   `json:"writes,omitempty"`
	// RequestID is the ID with which to retry a change whose outcome is unknown.
	RequestID string `json:"request_id,omitempty"`
	// Warnings describes input that the command ignored.
	Warnings []string `json:"warnings,omitempty"`

	cause error
	// undo is the part of Next that reverts the finished work, with its leading separator.
	undo string
	// causes holds the codes of the node's response.
	causes cause.Set
	// status is the HTTP status code, or 0 if there was no response.
	status int
	// sent is true if the server may have received the request even though no response
	// arrived.
	sent bool
}

func (f *failure) Error() string { return f.Text }
func (f *failure) Unwrap() error { return f.cause }

func usageError(err error) error {
	return &failure{Code: exitUsage, Text: err.Error(), cause: err}
}

// exitError sets the exit code of a command that has already printed all its output.
type exitError struct{ code int }

func (e exitError) Error() string { return fmt.Sprintf("exit %d", e.code) }

// report prints err without secrets, and returns the exit code.
func report(std stdio, argv []string, err error) int {
	var exit exitError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &exit):
		return exit.code
	}
	f := &failure{Code: exitFailed, Text: err.Error()}
	errors.As(err, &f)
	if f.Next == "" {
		f.Next = nextStep(f, err, argv)
	}
	secrets := redact.InArguments(slices.Concat(argv, ownVariables()))
	f.Text = secrets.Text(f.Text)
	f.Next = secrets.Text(f.Next)
	if argsWantJSON(argv) {
		_ = json.NewEncoder(std.err).Encode(f)
		return f.Code
	}
	std.notef("muster: %s\n", f.Text)
	for _, line := range f.leaderless(time.Now()) {
		std.notef("  %s\n", line)
	}
	if f.Since != "" && !strings.Contains(f.Text, f.Since) {
		std.notef("  since: %s\n", f.Since)
	}
	if f.Next != "" {
		std.notef("  next:  %s\n", f.Next)
	}
	return f.Code
}

// ownVariables returns the MUSTER_* environment variables, as NAME=VALUE.
func ownVariables() []string {
	return slices.DeleteFunc(os.Environ(), func(pair string) bool { return !strings.HasPrefix(pair, "MUSTER_") })
}

// nextStep suggests a next step for an error that does not include one.
func nextStep(f *failure, err error, argv []string) string {
	var file *fs.PathError
	switch {
	case f.Code == exitUsage:
		return "see `muster " + strings.TrimSpace(commandOf(argv)+" --help") + "`"
	case errors.Is(err, state.ErrArchive):
		return "use another snapshot: nodes keep their own in DATA-DIR/snapshots, and `muster snapshot save` creates one"
	case errors.As(err, &file):
		return "check that " + file.Path + " exists and that this user can access it"
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission):
		return "check that the directory exists and that this user can access it"
	default:
		return ""
	}
}

// commandOf returns the command path of a command line, such as "cluster join".
func commandOf(argv []string) string {
	var names []string
	commands := Commands().Commands
	for _, word := range argv[min(1, len(argv)):] {
		if next := findCommand(commands, word); next != nil {
			names, commands = append(names, word), next.Subcommands
		}
	}
	return strings.Join(names, " ")
}

// argsWantJSON searches the raw arguments for -o json, because an invalid command line may prevent
// the flags from being parsed.
func argsWantJSON(argv []string) (wanted bool) {
	for i, a := range argv {
		flag, value, hasValue := strings.Cut(a, "=")
		if !hasValue && i+1 < len(argv) {
			value = argv[i+1]
		}
		if slices.Contains([]string{"-o", "--o", "--output", "-output"}, flag) && (value == "json" || value == "text") {
			wanted = value == "json"
		}
	}
	return wanted
}

// leaderless returns output lines that list the unreachable voters and what still works without a
// leader. It returns nil if the error has another cause.
func (f *failure) leaderless(now time.Time) []string {
	if len(f.Voters) == 0 {
		return nil
	}
	var lines []string
	for _, u := range f.Unreachable {
		line := u.Node
		if u.Address != "" {
			line += " (" + u.Address + ")"
		}
		if at, err := time.Parse(time.RFC3339, u.Since); err == nil {
			line += fmt.Sprintf(": last contact %s ago", max(now.Sub(at).Round(time.Second), 0))
		} else {
			line += ": no contact since this node started"
		}
		if u.Error != "" {
			line += ", " + u.Error
		}
		lines = append(lines, line)
	}
	if f.Writes != "" {
		lines = append(lines, fmt.Sprintf("%s, using control state revision %d; queries need --partial", f.Writes, f.Serving))
	}
	return append(lines, "nothing can be changed until there is a leader")
}
