//go:build integration

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestPackageKeepsDataAndSettings installs, upgrades, removes and purges the deb on a copy of this
// machine. The copy is an overlay mount that is private to the test.
func TestPackageKeepsDataAndSettings(t *testing.T) {
	needRoot(t)
	testkit.Program(t, "dpkg")
	t.Chdir(filepath.Join("..", ".."))
	dir := twoReleases(t, "deb")
	require.NoError(t, writeArchive(filepath.Join(dir, "muster-1.0.0-linux-"+runtime.GOARCH+".tar.gz"), stageOf(t, dir), time.Unix(1, 0)))

	script, err := os.ReadFile("scripts/packages/testdata/install.sh")
	require.NoError(t, err)
	debs, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	require.NoError(t, err)
	onACopy(t, string(script), debs...)
	first, err := filepath.Glob(filepath.Join(dir, "muster?1.0.0*.*"))
	require.NoError(t, err)
	onACopy(t, documented(t), first...)
}

// TestRPMKeepsDataAndSettings checks that upgrading and removing the rpm keeps data and settings.
// It does not need dnf.
func TestRPMKeepsDataAndSettings(t *testing.T) {
	testkit.Slowest(t)
	t.Chdir(filepath.Join("..", ".."))
	programs, dir := machinePrograms(t), twoReleases(t, "rpm")
	rpms, err := filepath.Glob(filepath.Join(dir, "*.rpm"))
	require.NoError(t, err)
	onACopy(t, ". /rpm.sh", append(rpms, programs, "scripts/packages/testdata/rpm.sh")...)
}

func needRoot(t *testing.T) {
	t.Helper()
	if os.Getuid() != 0 {
		testkit.Missing(t, "root")
	}
}

// twoReleases returns a directory with packages of versions 1.0.0 and 1.1.0. The binary in 1.1.0 is
// a script that prints "upgraded".
func twoReleases(t *testing.T, format string) string {
	t.Helper()
	dir := t.TempDir()
	binary, err := fleet.Binary(t.Context(), dir)
	require.NoError(t, err)
	upgraded := filepath.Join(dir, "upgraded")
	require.NoError(t, os.WriteFile(upgraded, []byte("#!/bin/sh\necho upgraded\n"), 0o755))
	for _, p := range []struct{ version, binary string }{{"v1.0.0", binary}, {"v1.1.0", upgraded}} {
		r := release{version: p.version, date: time.Unix(1, 0), out: dir}
		stage := filepath.Join(dir, p.version)
		require.NoError(t, r.fill(stage, p.binary))
		require.NoError(t, r.pack(t.Context(), format, runtime.GOARCH, stage))
	}
	return dir
}

// stageOf renames the staging directory of version 1.0.0 to its name in the tar archive, and
// returns the new path.
func stageOf(t *testing.T, dir string) string {
	t.Helper()
	named := filepath.Join(dir, "muster-1.0.0-linux-"+runtime.GOARCH)
	require.NoError(t, os.Rename(filepath.Join(dir, "v1.0.0"), named))
	return named
}

// onACopy runs a script on an overlay copy of this machine, after copying the given files and
// directory contents into it.
func onACopy(t *testing.T, script string, files ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute) // After a timeout, the script's output shows what it was waiting for.
	defer cancel()
	cmd := exec.CommandContext(ctx, testkit.Program(t, "unshare"), append([]string{"--mount", "--net", "--pid", "--fork", "--kill-child", "sh", "scripts/packages/testdata/copy.sh"}, files...)...)
	cmd.Stdin = strings.NewReader(script)
	said, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil && cmd.ProcessState.ExitCode() == 77 {
		testkit.Missing(t, "an overlay mount of the root file system: "+string(said))
	}
	require.NoError(t, err, "%s", said)
	t.Logf("%s", said)
}

func installDocument(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("docs/install.md")
	require.NoError(t, err)
	scripts, err := os.ReadFile("docs/automate.md")
	require.NoError(t, err)
	return strings.ReplaceAll(string(text)+string(scripts), "amd64", runtime.GOARCH)
}

// installCommands returns the first block of commands after the given text in docs/install.md.
func installCommands(t *testing.T, behind, begin, end string) string {
	t.Helper()
	_, rest, found := strings.Cut(installDocument(t), behind)
	_, rest, begins := strings.Cut(rest, begin)
	block, _, ends := strings.Cut(rest, end)
	require.True(t, found && begins && ends, "docs/install.md has no commands behind %q", behind)
	return block + "\n"
}

// documented returns a script that runs the installation commands from
// docs/install.md, for both the package and the tar archive. A stub systemctl only records its
// arguments, so no node starts.
func documented(t *testing.T) string {
	t.Helper()
	return `
export DEBIAN_FRONTEND=noninteractive
printf '#!/bin/sh\necho "$*" >>/asked\n' >/usr/local/bin/systemctl
chmod +x /usr/local/bin/systemctl
cd /
head -c 32 /dev/urandom | base64 >secret
` + installCommands(t, "Then run this on each machine:", "```sh\n", "```") + `
grep -qx 'enable --now muster' /asked
grep -qx MUSTER_BOOTSTRAP_EXPECT=3 /etc/muster/muster.env
su muster -s /bin/sh -c 'cat /etc/muster/secret' | cmp - secret
muster selftest
apt-get purge -y muster
userdel muster
` + installCommands(t, "From the archive:", "\n\n", "\n\n") + `
muster version
su muster -s /bin/sh -c 'muster secret new'
test -f /etc/systemd/system/muster.service
`
}
