// Package testkit has the fixtures that the tests of all packages share: a virtual clock with a
// network in memory, waiting for a condition, and the choice of tests by level. docs/testing.md
// describes the levels.
package testkit

import (
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"
)

// Patience bounds each wait for a condition. Tests check that something happens, not how fast.
const Patience = 90 * time.Second

// maxPollInterval is the longest pause between two checks of a condition.
const maxPollInterval = 100 * time.Millisecond

// Eventually calls check until it returns nil, and fails the test if that takes longer than
// Patience. It works on the real clock and on the virtual clock.
func Eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	poll(t, Patience, what, check)
}

func poll(t testing.TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for pause := time.Millisecond; ; pause = min(2*pause, maxPollInterval) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited %v until %s: %v", timeout, what, err)
		}
		time.Sleep(pause)
	}
}

// Until is Eventually for a condition that has no explanation.
func Until(t testing.TB, what string, holds func() bool) {
	t.Helper()
	Within(t, Patience, what, holds)
}

// Within is Until with another timeout. It is for tests on the virtual clock in which a timeout
// of the product would make the condition hold later, for the wrong reason.
func Within(t testing.TB, timeout time.Duration, what string, holds func() bool) {
	t.Helper()
	poll(t, timeout, what, func() error {
		if !holds() {
			return errors.New("the condition does not hold")
		}
		return nil
	})
}

// Long skips a test in make test-short.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("not a part of make test-short")
	}
}

// Missing reports that this machine lacks something that an integration test needs. It skips
// the test, except in CI, where it fails the test.
func Missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("this test needs %s", what)
	}
	t.Skipf("this test needs %s", what)
}

// Program returns the path of a program on the PATH, or calls Missing.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+" on the PATH")
	}
	return path
}

// Cases returns how many random cases a test tries: full in make test-all, quick in make test,
// and a tenth of quick in make test-short.
func Cases(quick, full int) int {
	switch {
	case Integration:
		return full
	case testing.Short():
		return max(quick/10, 1)
	default:
		return quick
	}
}
