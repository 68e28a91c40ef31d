package cli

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

// builtIn is the directory in which built has created a binary; empty if there was one.
var builtIn string

// built is the binary for stories with real processes.
var built = sync.OnceValues(func() (string, error) {
	if binary := testOptions["MUSTER_BINARY"]; binary != "" {
		return binary, nil
	}
	dir, err := os.MkdirTemp("", "muster-test")
	if err != nil {
		return "", err
	}
	builtIn = dir
	if testkit.Integration {
		return fleet.Binary(context.Background(), dir)
	}
	// With the settings of `go test`, the packages are in the build cache and are only linked.
	binary := filepath.Join(dir, "muster")
	if out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s -w", "-o", binary, "..").CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w: %s", err, out)
	}
	return binary, nil
})

// sideBySide is the number of stories that run at the same time, whatever the number of
// processors: most of the time they wait.
const sideBySide = 3

// testOptions are the MUSTER_* variables that configure these tests. They are removed from the
// environment, because the commands under test warn of variables that they do not know.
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
	if runtime.GOMAXPROCS(0) < sideBySide { // -parallel overrides it
		_ = flag.Set("test.parallel", strconv.Itoa(sideBySide))
	}
	debug.SetGCPercent(400) // the heap is small, and collections would take a tenth of the processor time
	code := m.Run()
	http.DefaultClient.CloseIdleConnections()
	// fleet starts processes from one thread that lives as long as this process.
	spawner := goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn")
	// Raft leaves a future unanswered where it is shut down at the wrong moment.
	unanswered := goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cluster/consensus.answerOf")
	if err := goleak.Find(spawner, unanswered); err != nil && code == 0 {
		fmt.Fprintln(os.Stderr, "goroutines that nobody waits for:", err)
		code = 1
	}
	if builtIn != "" {
		_ = os.RemoveAll(builtIn)
	}
	os.Exit(code)
}
