package rollout

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// releases are the released commits, oldest first, whose behaviour all later ones keep.
var releases = []string{"d962c6d", "eb409d8", "a312d2c"}

// ErrNoRelease means that this clone does not have the released commits.
var ErrNoRelease = errors.New("this clone does not have the commits " + strings.Join(releases, ", ") + ": `git fetch --unshallow`, or name a released binary in MUSTER_RELEASED")

// Release is a released binary.
type Release struct{ Name, Binary string }

// Released returns the binary of each release, built below dir from the history of the
// clone at repo; or only the one that MUSTER_RELEASED names.
func Released(ctx context.Context, repo, dir string) ([]Release, error) {
	if b := os.Getenv("MUSTER_RELEASED"); b != "" {
		return []Release{{Name: filepath.Base(b), Binary: b}}, nil
	}
	all := make([]Release, 0, len(releases))
	for _, name := range releases {
		if exec.CommandContext(ctx, "git", "-C", repo, "cat-file", "-e", name+"^{tree}").Run() != nil {
			return nil, ErrNoRelease
		}
		binary, err := build(ctx, repo, dir, name)
		if err != nil {
			return nil, fmt.Errorf("build %s: %w", name, err)
		}
		all = append(all, Release{name, binary})
	}
	return all, nil
}

// build builds the binary of a release, with the options of make build: what both trees
// have in common is built once.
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

// export writes the files of a release below dir.
func export(ctx context.Context, repo, release, dir string) error {
	archive := dir + ".tar"
	defer os.Remove(archive)
	if out, err := exec.CommandContext(ctx, "git", "-C", repo, "archive", "--format=tar", "-o", archive, release).CombinedOutput(); err != nil {
		return fmt.Errorf("git archive: %w: %s", err, out)
	}
	return unpack(archive, dir)
}

// unpack unpacks a tar archive below dir. Its files are as old as if they were written now.
func unpack(archive, dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return tar("-xmf", archive, "-C", dir)
}

func tar(args ...string) error {
	if out, err := exec.Command("tar", args...).CombinedOutput(); err != nil { //nolint:noctx // takes a moment
		return fmt.Errorf("tar: %w: %s", err, out)
	}
	return nil
}
