//go:build integration

package main

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// machinePrograms returns the directory into which scripts/packages/machine.sh unpacks the
// third-party tools that the installation tests need.
func machinePrograms(t *testing.T) string {
	t.Helper()
	needRoot(t)
	dir, err := filepath.Abs("build/machine")
	require.NoError(t, err)
	if _, err := os.Stat(dir); err != nil {
		testkit.Missing(t, "the programs that `make test-slowest` unpacks into build/machine")
	}
	return dir
}

// TestExamplesMakeClustersOfNewMachines runs the cloud-init and Ansible examples on copies of this
// machine, each with its own systemd and network namespace.
func TestExamplesMakeClustersOfNewMachines(t *testing.T) {
	testkit.Slowest(t)
	t.Chdir(filepath.Join("..", ".."))
	programs, dir := machinePrograms(t), t.TempDir()
	binary, err := fleet.Binary(t.Context(), dir)
	require.NoError(t, err)
	r := release{version: "v1.0.0", date: time.Unix(1, 0), out: dir}
	require.NoError(t, r.fill(filepath.Join(dir, "stage"), binary))
	require.NoError(t, r.pack(t.Context(), "deb", runtime.GOARCH, filepath.Join(dir, "stage")))
	debs, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	require.NoError(t, err)
	require.Len(t, debs, 1)
	deb := filepath.Join(dir, "muster_amd64.deb") // file name that the examples use
	require.NoError(t, os.Rename(debs[0], deb))
	secret, err := exec.CommandContext(t.Context(), binary, "secret", "new").Output()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "secret"), secret, 0o600))
	cloud, err := os.ReadFile("docs/examples/cloud-init.yml")
	require.NoError(t, err)
	filled := strings.NewReplacer("SECRET-FROM-muster-secret-new", strings.TrimSpace(string(secret)), "https://packages.example.com", "file://").Replace(string(cloud))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "cloud-init.yml"), []byte(filled), 0o600))

	onACopy(t, ". /cloud-init.sh", programs, deb, filepath.Join(dir, "cloud-init.yml"), "scripts/packages/testdata/machines.sh", "scripts/packages/testdata/cloud-init.sh")
	onACopy(t, ". /ansible.sh", programs, deb, filepath.Join(dir, "secret"), "docs/examples/ansible.yml", "scripts/packages/testdata/machines.sh", "scripts/packages/testdata/ansible.sh")
}

// TestCopiesDoNotDependOnTheServicesOfThisMachine checks that test machines, which boot from an
// overlay copy of the host, start even if the host has broken services. It adds a SysV script that
// fails, as Debian's openipmi does in a container, and a systemd unit that never finishes starting.
func TestCopiesDoNotDependOnTheServicesOfThisMachine(t *testing.T) {
	testkit.Slowest(t)
	t.Chdir(filepath.Join("..", ".."))
	onACopy(t, `
printf '#!/bin/sh\nexit 1\n' >/etc/init.d/broken
chmod +x /etc/init.d/broken
for level in 2 3 4 5; do mkdir -p /etc/rc$level.d && ln -s ../init.d/broken /etc/rc$level.d/S01broken; done
printf '[Service]\nType=oneshot\nExecStart=/bin/sleep infinity\n' >/lib/systemd/system/hangs.service
mkdir -p /lib/systemd/system/multi-user.target.wants
ln -s ../hangs.service /lib/systemd/system/multi-user.target.wants/
prepare() { :; }
machines=1
. /machines.sh
test "$(on 1 systemctl show -P ActiveState broken.service)" = inactive

# check_units must immediately report a failed muster.service.
on 1 systemd-run --wait --unit=muster.service /bin/false || true
if (trap - EXIT; check_units 1) >/said; then exit 1; fi
grep 'machine 1: failed units: muster.service' /said
`, machinePrograms(t), "scripts/packages/testdata/machines.sh")
}

// TestContainerRunsAsDocumented runs the container commands from docs/install.md, using Podman
// instead of Docker.
func TestContainerRunsAsDocumented(t *testing.T) {
	testkit.Slowest(t)
	t.Chdir(filepath.Join("..", ".."))
	programs, dir := machinePrograms(t), t.TempDir()
	binary, err := fleet.Binary(t.Context(), dir)
	require.NoError(t, err)
	image := filepath.Join(dir, "muster-v1.0.0-linux-"+runtime.GOARCH+".tar")
	build := exec.CommandContext(t.Context(), "go", "-C", "scripts/tools/image", "run", ".", "--arch", runtime.GOARCH, "--version", "v1.0.0", "--binary", binary, "--out", image)
	said, err := build.CombinedOutput()
	require.NoError(t, err, "%s", said)

	// Make the documented commands wait for the server to start before `docker exec`, as a user
	// would.
	commands := strings.NewReplacer("VERSION", "v1.0.0", "    docker exec", "until docker exec n1 muster health; do sleep 0.2; done\ndocker exec").
		Replace(installCommands(t, "as an OCI archive that Docker and Podman load:", "\n\n", "\n\n"))
	forPodman := regexp.MustCompile("`(--health-cmd '.+?')`").FindStringSubmatch(installDocument(t))
	require.NotNil(t, forPodman)
	setup, err := os.ReadFile("scripts/packages/testdata/container.sh")
	require.NoError(t, err)
	onACopy(t, string(setup)+`
docker() {
  if [ "$1" = run ]; then shift; podman run `+forPodman[1]+` "$@"; else podman "$@"; fi
}
`+commands+`
until docker healthcheck run n1; do sleep 0.2; done
docker exec n1 `+strings.Join(healthCheck(t, image), " ")+`
test "$(stat -c %u "/proc/$(docker inspect --format '{{.State.Pid}}' n1)")" = 65532
test -s "$(docker volume inspect --format '{{.Mountpoint}}' muster)/store_id"
docker stop n1
test "$(docker inspect --format '{{.State.ExitCode}}' n1)" = 0
`, programs, image)
}

// healthCheck returns the image's Docker health check command.
func healthCheck(t *testing.T, image string) []string {
	t.Helper()
	f, err := os.Open(image)
	require.NoError(t, err)
	defer f.Close()
	for files := tar.NewReader(f); ; {
		_, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		var conf struct {
			Config struct{ Healthcheck struct{ Test []string } }
		}
		if json.NewDecoder(files).Decode(&conf) == nil && len(conf.Config.Healthcheck.Test) > 1 {
			require.Equal(t, "CMD", conf.Config.Healthcheck.Test[0])
			return conf.Config.Healthcheck.Test[1:]
		}
	}
	require.Fail(t, "the image has no health check")
	return nil
}
