package fleet

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Binary returns the path of the binary to test: $MUSTER_BINARY if set, otherwise a binary that it
// builds in dir.
func Binary(ctx context.Context, dir string) (string, error) {
	if b := os.Getenv("MUSTER_BINARY"); b != "" {
		return b, nil
	}
	bin := filepath.Join(dir, "muster")
	build := exec.CommandContext(ctx, "go", "build", "-o", bin, "github.com/muster-metrics/muster/cmd/muster")
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // build a static binary, because it may run in a container image without a C library
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w: %s", err, out)
	}
	return bin, nil
}
