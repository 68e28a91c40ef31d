package testkit

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// Full reports whether the slowest tests and the large numbers of cases are enabled, as in make test-long.
var Full = os.Getenv("TEST_LONG") != ""

// stories holds the names of the tests that have called Story.
var stories sync.Map

// Long moves a test from make test to make test-all. Use it for tests that take more than a second.
func Long(t testing.TB) {
	t.Helper()
	name, _, _ := strings.Cut(t.Name(), "/")
	_, isStory := stories.Load(name)
	if testing.Short() && !isStory {
		t.Skip("runs in make test-all")
	}
}

// Story keeps a cluster test in make test, although its fixtures call Long.
func Story(t testing.TB) {
	t.Helper()
	stories.Store(t.Name(), true)
}

// RequireIntegration fails a test that was built without the tag integration.
func RequireIntegration(t testing.TB, reason string) {
	t.Helper()
	if !Integration {
		t.Fatal(reason)
	}
}

// Slowest moves a test to make test-long. The test function itself must call it; see scripts/marked.sh.
func Slowest(t testing.TB) {
	t.Helper()
	if !Full {
		t.Skip("runs in make test-long")
	}
}

// Cases returns how many random cases a test should run: the second argument in make test-long, the first in
// make test-all and under the race detector, and a tenth of the first in make test. The test function itself must call it.
func Cases(quick, full int) int {
	switch {
	case testing.Short():
		return max(quick/10, 1)
	case Full && !Race:
		return full
	default:
		return quick
	}
}

// Thanos adds a test to make test-thanos, and skips it unless thanos is on the PATH. The test function itself must
// call it.
func Thanos(t testing.TB) {
	t.Helper()
	if !Integration || Race {
		t.Skip("runs in make test-thanos")
	}
	if _, err := exec.LookPath("thanos"); err != nil {
		NotRun(t, "thanos on the PATH")
	}
}

// NotRun skips a test that lacks a prerequisite, also in CI. scripts/testreport lists it as not run.
func NotRun(t testing.TB, what string) {
	t.Helper()
	t.Skipf("this test needs %s", what)
}

// Missing is like NotRun, but fails the test in CI.
func Missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatalf("this test needs %s", what)
	}
	NotRun(t, what)
}

// Program returns the path of a program on the PATH. If it is not installed, the test is skipped,
// or fails in CI.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+" on the PATH")
	}
	return path
}
