package rollout

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// CLI runs a muster command against a node and returns its stdout, stderr and exit code.
type CLI func(ctx context.Context, args ...string) (out, msg string, code int)

// cliOf returns a CLI that runs the given binary against a node's data directory.
func cliOf(binary string, n *fleet.Node) CLI {
	return func(ctx context.Context, args ...string) (out, msg string, code int) {
		cmd := exec.CommandContext(ctx, binary, append(slices.Clone(args), "--data-dir", n.Dir)...)
		var o, e bytes.Buffer
		cmd.Stdout, cmd.Stderr = &o, &e
		err := cmd.Run()
		var exit *exec.ExitError
		switch {
		case errors.As(err, &exit):
			code = exit.ExitCode()
		case err != nil:
			return "", err.Error(), -1
		}
		return o.String(), e.String(), code
	}
}

// Answer is a command's JSON output and exit code. If the command failed, the output is its JSON
// error.
type Answer struct {
	Args []string        `json:"args"`
	Code int             `json:"code"`
	Data json.RawMessage `json:"data,omitempty"`
}

func (c CLI) ask(ctx context.Context, args []string) (Answer, error) {
	out, msg, code := c(ctx, args...)
	a := Answer{Args: args, Code: code}
	if out == "" && code != 0 {
		lines := strings.Split(strings.TrimSpace(msg), "\n")
		out = lines[len(lines)-1]
	}
	if out != "" && json.Unmarshal([]byte(out), &a.Data) != nil {
		return a, fmt.Errorf("muster %s did not print JSON: %q %s", strings.Join(args, " "), out, msg)
	}
	return a, ctx.Err()
}

// record runs commands that must succeed and returns their results.
func (c CLI) record(ctx context.Context, questions [][]string) ([]Answer, error) {
	var all []Answer
	for _, q := range questions {
		a, err := c.ask(ctx, append(slices.Clone(q), "-o", "json"))
		if err == nil && a.Code != 0 {
			err = fmt.Errorf("muster %s: exit %d", strings.Join(q, " "), a.Code)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	return all, nil
}

// retryTimeout is how long a command is retried while its result differs from the result before the
// upgrade. A node that has just started needs a leader to return complete results.
const retryTimeout = time.Minute

// Changed reruns the recorded commands and lists the output fields that are missing or different.
// New fields are allowed.
func (c CLI) Changed(ctx context.Context, was []Answer) (findings []string) {
	deadline := time.Now().Add(retryTimeout)
	for _, a := range was {
		found := c.changed(ctx, a)
		for len(found) > 0 && time.Now().Before(deadline) && fleet.Rest(ctx, 200*time.Millisecond) == nil {
			found = c.changed(ctx, a)
		}
		findings = append(findings, found...)
	}
	return findings
}

func (c CLI) changed(ctx context.Context, was Answer) []string {
	is, err := c.ask(ctx, was.Args)
	if err != nil {
		return []string{err.Error()}
	}
	found, err := changes(was, is)
	if err != nil {
		return []string{err.Error()}
	}
	return found
}

// changes lists the differences between a command's results before and after the
// upgrade.
func changes(was, is Answer) ([]string, error) {
	typed := "muster " + strings.Join(was.Args, " ")
	if is.Code != was.Code {
		return []string{fmt.Sprintf("%s: exit %d, was %d: %s", typed, is.Code, was.Code, is.Data)}, nil
	}
	before, err1 := fieldsOf(was.Data)
	now, err2 := fieldsOf(is.Data)
	if err := errors.Join(err1, err2); err != nil {
		return nil, fmt.Errorf("%s: %w", typed, err)
	}
	allowSafeDefaults(was.Args, before, now)
	var all []string
	for _, field := range slices.Sorted(maps.Keys(before)) {
		if value, there := now[field]; !there || value != before[field] {
			all = append(all, fmt.Sprintf("%s: %s is %v, was %v", typed, field, value, before[field]))
		}
	}
	return all, nil
}

// allowSafeDefaults copies the fields that the raise to cluster version 11 changes on purpose into before. The
// leader then changes the settings, and makes fsync the default durability.
func allowSafeDefaults(args []string, before, now map[string]any) {
	const durability = ".effective_defaults.durability"
	if now[durability] == "fsync" {
		before[durability] = now[durability]
	}
	author, _ := now[".changed_by"].(string)
	if args[0] == "settings" && strings.HasPrefix(author, "leader@") {
		for _, field := range []string{".changed", ".changed_by", ".version"} {
			before[field] = now[field]
		}
	}
}

// fieldsOf flattens a JSON document into a map keyed by paths such as `.nodes[0].name`. An array's
// own path maps to its length.
func fieldsOf(data json.RawMessage) (map[string]any, error) {
	var v any
	fields := map[string]any{}
	err := json.Unmarshal(data, &v)
	addFields(fields, "", v)
	return fields, err
}

func addFields(fields map[string]any, at string, v any) {
	switch v := v.(type) {
	case map[string]any:
		fields[at] = "an object"
		for key, value := range v {
			addFields(fields, at+"."+key, value)
		}
	case []any:
		fields[at] = len(v)
		for i, value := range v {
			addFields(fields, fmt.Sprintf("%s[%d]", at, i), value)
		}
	default:
		fields[at] = v
	}
}
