package rollout

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// lastRelease is the commit of the only release beside which this one runs.
const lastRelease = "86b2d27"

// ErrNoRelease means that this clone does not have the last release's commit.
var ErrNoRelease = errors.New("this clone does not have the commit " + lastRelease + ": `git fetch --unshallow`, or name a released binary in MUSTER_RELEASED")

// Release is a released binary.
type Release struct{ Name, Binary string }

// LastRelease builds the last release's binary under dir, from the Git history at repo. If MUSTER_RELEASED is set, it
// returns the binary at that path.
func LastRelease(ctx context.Context, repo, dir string) (Release, error) {
	if b := os.Getenv("MUSTER_RELEASED"); b != "" {
		return Release{Name: filepath.Base(b), Binary: b}, nil
	}
	if exec.CommandContext(ctx, "git", "-C", repo, "cat-file", "-e", lastRelease+"^{tree}").Run() != nil {
		return Release{}, ErrNoRelease
	}
	binary, err := build(ctx, repo, dir, lastRelease)
	if err != nil {
		return Release{}, fmt.Errorf("build %s: %w", lastRelease, err)
	}
	return Release{lastRelease, binary}, nil
}

// build builds a release's binary. It uses the same flags as `make build`, so that packages that
// both trees share come from the build cache.
func build(ctx context.Context, repo, dir, release string) (string, error) {
	src, bin := filepath.Join(dir, "source"), filepath.Join(dir, "muster-"+release)
	defer os.RemoveAll(src)
	if err := export(ctx, repo, release, src); err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version="+release, "-o", bin, "./cmd/muster")
	cmd.Dir, cmd.Env = src, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return bin, nil
}

// export writes a release's source tree to dir.
func export(ctx context.Context, repo, release, dir string) error {
	archive := dir + ".tar"
	defer os.Remove(archive)
	if out, err := exec.CommandContext(ctx, "git", "-C", repo, "archive", "--format=tar", "-o", archive, release).CombinedOutput(); err != nil {
		return fmt.Errorf("git archive: %w: %s", err, out)
	}
	return unpack(archive, dir)
}

// unpack extracts a tar archive into dir, and sets the files' modification times to now.
func unpack(archive, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return tar("-xmf", archive, "-C", dir)
}

func tar(args ...string) error {
	if out, err := exec.Command("tar", args...).CombinedOutput(); err != nil { //nolint:noctx // tar finishes quickly, so it needs no cancellation
		return fmt.Errorf("tar: %w: %s", err, out)
	}
	return nil
}
