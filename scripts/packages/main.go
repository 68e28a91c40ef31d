// Command packages writes a deb, an rpm and a tar archive of muster for each architecture, and a
// checksum file. Its arguments name the binaries: amd64=build/linux-amd64/muster.
package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

func main() {
	log.SetFlags(0)
	version := flag.String("version", "", "semantic version of the binaries")
	out := flag.String("out", "build/packages", "output `directory`")
	flag.Parse()
	if err := run(context.Background(), *version, *out, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, version, out string, binaries []string) error {
	if len(binaries) == 0 {
		return errors.New("no binaries given: pass arguments such as amd64=build/linux-amd64/muster")
	}
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), "0"), 10, 64)
	if err != nil {
		return fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}
	r := release{version: version, date: time.Unix(seconds, 0), out: out}
	if err := os.RemoveAll(out); err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil { //nolint:gosec // release packages may be world-readable
		return err
	}
	for _, b := range binaries {
		arch, path, ok := strings.Cut(b, "=")
		if !ok {
			return fmt.Errorf("%q: want ARCHITECTURE=FILE", b)
		}
		if err := r.build(ctx, arch, path); err != nil {
			return fmt.Errorf("%s: %w", arch, err)
		}
	}
	return writeChecksums(out)
}

// release holds the parameters that all packages share.
type release struct {
	version string
	date    time.Time // fixed timestamp for all files, which makes the packages reproducible
	out     string
}

// build writes the packages for one architecture.
func (r release) build(ctx context.Context, arch, binary string) error {
	temp, err := os.MkdirTemp("", "muster-packages")
	if err != nil {
		return err
	}
	defer os.RemoveAll(temp)
	version, err := packageVersion(r.version)
	if err != nil {
		return err
	}
	stage := filepath.Join(temp, fmt.Sprintf("muster-%s-linux-%s", version, arch))
	if err := r.fill(stage, binary); err != nil {
		return err
	}
	if err := writeArchive(filepath.Join(r.out, filepath.Base(stage)+".tar.gz"), stage, r.date); err != nil {
		return err
	}
	return errors.Join(r.pack(ctx, "deb", arch, stage), r.pack(ctx, "rpm", arch, stage))
}

// pack builds a deb or an rpm from the files in the staging directory.
func (r release) pack(ctx context.Context, kind, arch, stage string) error {
	version, err := packageVersion(r.version)
	if err != nil {
		return err
	}
	tool := exec.CommandContext(ctx, "go", "tool", "-modfile=scripts/tools/nfpm/go.mod", "nfpm", "package", "--config", "scripts/packages/nfpm.yaml", "--packager", kind, "--target", r.out)
	tool.Env = append(os.Environ(),
		"PACKAGE_VERSION="+version, "PACKAGE_ARCH="+arch, "PACKAGE_STAGE="+stage, fmt.Sprintf("SOURCE_DATE_EPOCH=%d", r.date.Unix()))
	if said, err := tool.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", kind, err, said)
	}
	return nil
}

// fill writes the files that every package contains to the staging directory.
func (r release) fill(stage, binary string) error {
	files := map[string][]byte{}
	sources := map[string]string{
		"muster": binary, "LICENSE": "LICENSE", "muster.service": "scripts/packages/muster.service", "muster.env": "scripts/packages/muster.env",
		"share/CHANGELOG.md": "CHANGELOG.md",
	}
	for _, pattern := range []string{"docs/examples/*", "docs/monitoring/*.yml", "docs/monitoring/*.json"} {
		paths, _ := filepath.Glob(pattern) // fails only for an invalid pattern
		for _, path := range paths {
			sources["share"+strings.TrimPrefix(path, "docs")] = path
		}
	}
	for name, source := range sources {
		content, err := os.ReadFile(source)
		if err != nil {
			return err
		}
		files[name] = content
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		script, err := cli.Completion(cli.Commands(), shell)
		if err != nil {
			return err
		}
		files["completion/muster."+shell] = []byte(script)
	}
	for name, page := range manual(r.version, r.date) {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		if _, err := w.Write(page); err != nil {
			return err
		}
		if err := w.Close(); err != nil {
			return err
		}
		files["man/"+name+".gz"] = packed.Bytes()
	}
	for name, content := range files {
		path, mode := filepath.Join(stage, name), os.FileMode(0o644)
		if name == "muster" {
			mode = 0o755
		}
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil { //nolint:gosec // release packages may be world-readable
			return err
		}
		if err := os.WriteFile(path, content, mode); err != nil {
			return err
		}
		if err := os.Chmod(path, mode); err != nil { // Chmod overrides the umask.
			return err
		}
	}
	return nil
}

// writeChecksums writes SHA256SUMS, which `sha256sum --check` reads.
func writeChecksums(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var sums bytes.Buffer
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), f.Name())
	}
	return os.WriteFile(filepath.Join(dir, "SHA256SUMS"), sums.Bytes(), 0o644) //nolint:gosec // release packages may be world-readable
}
