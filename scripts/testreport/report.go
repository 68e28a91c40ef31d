package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// An event is a line of `go test -json`. Test is empty for the events of a whole package.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// report prints the events of `go test -json`, and returns the results that they contain.
func report(events io.Reader, w io.Writer) (results, error) {
	all := results{}
	outputs := map[string]map[string][]string{} // by package and test, until the test passes
	var timed []event
	for decoder := json.NewDecoder(events); ; {
		var e event
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			printSlowest(w, timed)
			return all, nil
		} else if err != nil {
			return nil, err
		}
		if outputs[e.Package] == nil {
			outputs[e.Package] = map[string][]string{}
		}
		e.print(w, outputs[e.Package])
		all.add(e)
		if e.Test != "" && e.Elapsed > slowSeconds {
			timed = append(timed, e)
		}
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
		e.printSkip(w, lastMessage(outputs[e.Test]))
	}
	if e.Action == "pass" || e.Action == "fail" || e.Action == "skip" {
		delete(outputs, e.Test)
	}
}

// printSkip prints a skipped test, unless another tier runs it. The texts come from scripts/testkit.
func (e event) printSkip(w io.Writer, reason string) {
	switch {
	case strings.Contains(reason, "runs in make "):
	case strings.Contains(reason, "this test needs "):
		fmt.Fprintf(w, "not run\t%s\t%s\t%s\n", e.Package, e.Test, reason)
	default:
		fmt.Fprintf(w, "skip\t%s\t%s\t%s\n", e.Package, e.Test, reason)
	}
}

// The report lists at most maxSlowest tests that took more than slowSeconds.
const (
	maxSlowest  = 30
	slowSeconds = 1
)

// printSlowest also lists subtests, because a test's duration excludes its parallel subtests.
func printSlowest(w io.Writer, tests []event) {
	slices.SortStableFunc(tests, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	for _, e := range tests[:min(len(tests), maxSlowest)] {
		fmt.Fprintf(w, "slow\t%s\t%s\t%.1fs\n", e.Package, e.Test, e.Elapsed)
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
