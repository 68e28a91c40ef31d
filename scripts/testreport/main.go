// Testreport runs `go test` with its arguments. It prints each package's duration, the output of the tests that
// failed, the tests that lacked a prerequisite, and the slowest tests.
//
// Two flags of its own let make test and make test-all, the two stages, share their work:
//
//	--record=DIR    saves the results of the first stage in DIR
//	--complete=DIR  leaves out the tests that the first stage has run in full, and then fails if a test ran in neither
//
// The files are:
//
//	report.go    prints the events of go test
//	record.go    saves and loads results
//	complete.go  chooses the tests of the second stage, and checks that it has run them
//	packages.go  lists the packages and their tests
//	variable.go  finds the tests that can behave differently in the second stage
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "go test:", err)
		os.Exit(1)
	}
}

func run(args []string, w io.Writer) error {
	for i, arg := range args {
		others := slices.Concat(args[:i], args[i+1:])
		switch name, value, _ := strings.Cut(arg, "="); name {
		case "--record":
			return runAndRecord(value, others, w)
		case "--complete":
			return complete(value, others, w)
		case execFlag:
			return execTestBinary(value, others)
		}
	}
	_, err := goTest(args, w)
	return err
}

// goTest runs `go test`, and prints its report. It also returns the results if tests have failed.
func goTest(args []string, w io.Writer) (results, error) {
	cmd := exec.CommandContext(context.Background(), "go", append([]string{"test", "-json"}, args...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	all, err := report(events, w)
	if err != nil {
		return nil, err
	}
	return all, cmd.Wait()
}

// output runs a program, and returns its standard output.
func output(program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(context.Background(), program, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", program, args[0], err, strings.TrimSpace(stderr.String()))
	}
	return out, nil
}
