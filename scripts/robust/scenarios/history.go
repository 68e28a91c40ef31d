package scenarios

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"
)

// Kind is the type of an operation on a tenant.
type Kind int

// The operations that clients perform.
const (
	Read Kind = iota
	Put
	Delete
)

// Outcome is the result of an operation as observed by its client.
type Outcome int

// The possible outcomes. Operations that were definitely not applied are left out of the history,
// so the check fails if they have any effect.
const (
	OK       Outcome = iota
	Conflict         // status 412: the precondition failed
	Missing          // status 404: the tenant did not exist
	Unknown          // the operation may have been applied, may be applied later, or may never be
)

// Expectation is the precondition of a change.
type Expectation struct {
	// Any means that there is no precondition.
	Any bool
	// Value and Version are the tenant's expected value and version. If both are 0, the tenant must
	// not exist.
	Value   int64
	Version uint64
}

// Op is an admin API call and its response. Times are relative to the start of the history.
type Op struct {
	Node, Tenant string
	Kind         Kind
	Expect       Expectation
	// Value is the unique value that a Put wrote, or the value that a Read returned. It is 0 if
	// there is no value.
	Value int64
	// Version is the tenant version that was read or written, and Revision is the control state
	// revision in the response. Each is 0 if the response did not include it.
	Version, Revision uint64
	Outcome           Outcome
	Call, Return      time.Duration
}

func (o Op) String() string {
	verb := [...]string{"read", "put", "delete"}[o.Kind]
	out := [...]string{"ok", "conflict", "missing", "unknown"}[o.Outcome]
	expect := ""
	if o.Kind != Read && !o.Expect.Any {
		expect = fmt.Sprintf(" if %d@%d", o.Expect.Value, o.Expect.Version)
	}
	return fmt.Sprintf("%s %s %d%s on %s: %s @%d rev %d [%.3fs, %.3fs]", verb, o.Tenant, o.Value, expect, o.Node, out, o.Version, o.Revision, o.Call.Seconds(), o.Return.Seconds())
}

// history records the calls of all clients.
type history struct {
	start time.Time
	found func(format string, args ...any) // called for invalid responses

	mu      sync.Mutex
	ops     []Op
	notDone int // number of calls that certainly changed nothing
}

func newHistory(found func(format string, args ...any)) *history {
	return &history{start: time.Now(), found: found}
}

// now returns the time since the start of the history.
func (h *history) now() time.Duration { return time.Since(h.start) }

// add records a finished call.
func (h *history) add(op Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, op)
}

// skip counts an API call that is left out of the linearizability check because it certainly
// changed nothing.
func (h *history) skip() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.notDone++
}

// tenants returns the tenants in the history, in the order of their first call.
func (h *history) tenants() (all []string) {
	seen := map[string]bool{}
	for _, op := range h.ops {
		if !seen[op.Tenant] {
			seen[op.Tenant] = true
			all = append(all, op.Tenant)
		}
	}
	return all
}

// save writes the calls to a file, one per line, sorted by start time.
func (h *history) save(file string) error {
	slices.SortFunc(h.ops, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
	var text bytes.Buffer
	for _, op := range h.ops {
		fmt.Fprintln(&text, op)
	}
	return os.WriteFile(file, text.Bytes(), 0o600)
}

// maxFindings limits the number of failures that a check reports.
const maxFindings = 20

// checkRevisions finds API calls that returned an older cluster state revision than a call that
// finished before they started. The linearizability check cannot detect this, because it looks at
// each tenant separately.
func checkRevisions(ops []Op) []string {
	var named []Op
	for _, op := range ops {
		if op.Revision != 0 && op.Outcome == OK {
			named = append(named, op)
		}
	}
	ended := slices.Clone(named)
	slices.SortFunc(named, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(ended, func(a, b Op) int { return cmp.Compare(a.Return, b.Return) })
	var found []string
	var newest Op
	i := 0
	for _, op := range named {
		for ; i < len(ended) && ended[i].Return < op.Call; i++ {
			if ended[i].Revision > newest.Revision {
				newest = ended[i]
			}
		}
		if op.Revision < newest.Revision || op.Kind != Read && op.Revision == newest.Revision {
			found = append(found, fmt.Sprintf("%v: began after %v", op, newest))
		}
	}
	return found[:min(len(found), maxFindings)]
}
