// Testreport runs `go test` with its arguments. It prints each package's duration, the output of the tests that
// failed, and the tests that were skipped, which `go test` shows only among all others.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "go test:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"test", "-json"}, args...)...) //nolint:gosec // the caller chooses the arguments
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := report(events, os.Stdout); err != nil {
		return err
	}
	return cmd.Wait()
}

// An event is a line of `go test -json`. Test is empty for the events of a whole package.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

func report(events io.Reader, w io.Writer) error {
	outputs := map[string]map[string][]string{} // by package and test, until the test passes
	for decoder := json.NewDecoder(events); ; {
		var e event
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if outputs[e.Package] == nil {
			outputs[e.Package] = map[string][]string{}
		}
		e.print(w, outputs[e.Package])
	}
}

func (e event) print(w io.Writer, outputs map[string][]string) {
	switch {
	case e.Action == "build-output":
		fmt.Fprint(w, e.Output)
	case e.Action == "output":
		outputs[e.Test] = append(outputs[e.Test], e.Output)
	case e.Action == "fail" && e.Test == "": // after a panic or a timeout, the running tests have no result
		for _, test := range slices.Backward(slices.Sorted(maps.Keys(outputs))) {
			fmt.Fprint(w, strings.Join(outputs[test], ""))
		}
	case e.Action == "fail":
		fmt.Fprint(w, strings.Join(outputs[e.Test], ""))
	case e.Action == "pass" && e.Test == "":
		fmt.Fprintf(w, "ok  \t%s\t%.1fs\n", e.Package, e.Elapsed)
	case e.Action == "skip" && e.Test != "":
		fmt.Fprintf(w, "skip\t%s\t%s\t%s\n", e.Package, e.Test, lastMessage(outputs[e.Test]))
	}
	if e.Action == "pass" || e.Action == "fail" || e.Action == "skip" {
		delete(outputs, e.Test)
	}
}

func lastMessage(lines []string) string {
	for _, line := range slices.Backward(lines) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "--- ") && !strings.HasPrefix(line, "=== ") {
			return line
		}
	}
	return ""
}
