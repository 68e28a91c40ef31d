//go:build integration

package rollout

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// The fleet package spawns all processes from one OS thread, which never exits.
		goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn"))
}

// TestAReleaseIsUpgradedUnderLoad runs `make upgrade` on three nodes, without waiting a minute for the cluster version to rise.
func TestAReleaseIsUpgradedUnderLoad(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	dir, err := os.MkdirTemp("", "upgrade") // Avoid t.TempDir, because Unix socket paths must be short.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			_ = os.RemoveAll(dir)
		}
	})
	release, err := LastRelease(t.Context(), filepath.Join("..", "..", ".."), dir)
	if errors.Is(err, ErrNoRelease) {
		testkit.Missing(t, "the last release: "+err.Error())
	}
	if err != nil {
		t.Fatal(err)
	}
	binary, err := fleet.Binary(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	r := &testbed.Run{Binary: binary, Dir: filepath.Join(dir, release.Name), Nodes: 3, Say: t.Logf, Out: t.Output()}
	if err := (Upgrade{Release: release}).Run(t.Context(), r); err != nil {
		t.Fatalf("%v; logs are in %s", err, dir)
	}
	for _, finding := range r.Findings() {
		t.Error(finding)
	}
}

// A shallow clone yields ErrNoRelease, which explains how to fetch the history.
func TestWithoutHistoryNothingIsBuilt(t *testing.T) {
	t.Setenv("MUSTER_RELEASED", "")
	repo := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), testkit.Program(t, "git"), "init", repo).CombinedOutput(); err != nil {
		t.Fatalf("git init: %v: %s", err, out)
	}
	if _, err := LastRelease(t.Context(), repo, t.TempDir()); !errors.Is(err, ErrNoRelease) {
		t.Errorf("%v, want %v", err, ErrNoRelease)
	}
}
