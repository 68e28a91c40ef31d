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
		// fleet starts processes from one thread that lives as long as this process.
		goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn"))
}

// TestAReleaseIsUpgradedUnderLoad is `make upgrade` on three nodes of each release, without the minute
// until the cluster speaks a newer version. Only the newest release is also upgraded during a removal,
// which waits for that version.
func TestAReleaseIsUpgradedUnderLoad(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	t.Cleanup(http.DefaultClient.CloseIdleConnections)
	dir, err := os.MkdirTemp("", "upgrade") // a socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !t.Failed() {
			_ = os.RemoveAll(dir)
		}
	})
	releases, err := Released(t.Context(), filepath.Join("..", "..", ".."), dir)
	if errors.Is(err, ErrNoRelease) {
		testkit.Missing(t, "the releases: "+err.Error())
	}
	if err != nil {
		t.Fatal(err)
	}
	binary, err := fleet.Binary(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases {
		t.Run(release.Name, func(t *testing.T) {
			r := &testbed.Run{Binary: binary, Dir: filepath.Join(dir, release.Name), Nodes: 3, Say: t.Logf, Out: t.Output()}
			if err := (Upgrade{Release: release}).Run(t.Context(), r); err != nil {
				t.Fatalf("%v; logs are in %s", err, dir)
			}
			for _, finding := range r.Findings() {
				t.Error(finding)
			}
		})
	}
	t.Run("during a removal", func(t *testing.T) {
		r := &testbed.Run{Binary: binary, Dir: filepath.Join(dir, "removal"), Say: t.Logf, Out: t.Output()}
		if err := UpgradeDuringRemoval(t.Context(), r, releases[len(releases)-1]); err != nil {
			t.Fatalf("%v; logs are in %s", err, dir)
		}
		for _, finding := range r.Findings() {
			t.Error(finding)
		}
	})
}

// A shallow clone is no failure; the error says what to do.
func TestWithoutHistoryNothingIsBuilt(t *testing.T) {
	t.Setenv("MUSTER_RELEASED", "")
	repo := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), testkit.Program(t, "git"), "init", repo).CombinedOutput(); err != nil {
		t.Fatalf("git init: %v: %s", err, out)
	}
	if _, err := Released(t.Context(), repo, t.TempDir()); !errors.Is(err, ErrNoRelease) {
		t.Errorf("%v, want %v", err, ErrNoRelease)
	}
}
