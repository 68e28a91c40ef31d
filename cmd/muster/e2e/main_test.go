package e2e

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// binaryDir is the temporary directory that holds the muster binary built for these tests. It is
// empty if MUSTER_BINARY is set.
var binaryDir string

// built returns the path of the muster binary for tests that run real processes,
// building it on first use.
var built = sync.OnceValues(func() (string, error) {
	if binary := testOptions["MUSTER_BINARY"]; binary != "" {
		return binary, nil
	}
	dir, err := os.MkdirTemp("", "muster-test")
	if err != nil {
		return "", err
	}
	binaryDir = dir
	if testkit.Integration {
		return fleet.Binary(context.Background(), dir)
	}
	// Use the same build settings as `go test`, so that the packages come from the build cache and
	// only linking remains.
	binary := filepath.Join(dir, "muster")
	if out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", binary, "..").CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w: %s", err, out)
	}
	return binary, nil
})

// minParallelism is the minimum number of tests that run in parallel, regardless of the number of CPUs.
// The tests spend most of their time waiting.
const minParallelism = 3

// testOptions holds the MUSTER_* variables that configure these tests. They are removed from the
// environment, because the commands under test warn about unknown variables.
var testOptions = func() map[string]string {
	options := map[string]string{}
	for _, pair := range os.Environ() {
		if name, value, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "MUSTER_") {
			options[name] = value
			_ = os.Unsetenv(name)
		}
	}
	return options
}()

func TestMain(m *testing.M) {
	if runtime.GOMAXPROCS(0) < minParallelism { // the -parallel flag overrides this default
		_ = flag.Set("test.parallel", strconv.Itoa(minParallelism))
	}
	debug.SetGCPercent(400) // the heap is small, and garbage collection would otherwise use 10% of the CPU time
	code := m.Run()
	http.DefaultClient.CloseIdleConnections()
	// Package fleet starts child processes from one goroutine that lives as long as this process,
	// so it is not a leak.
	spawner := goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn")
	// Raft can leave a future unresolved if it is shut down at the wrong moment, which leaks the
	// goroutine that waits for it.
	unanswered := goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cluster/consensus.answerOf")
	if err := goleak.Find(spawner, unanswered); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, "goroutines that nobody waits for:", err)
		code = 1
	}
	if binaryDir != "" {
		_ = os.RemoveAll(binaryDir)
	}
	os.Exit(code)
}
