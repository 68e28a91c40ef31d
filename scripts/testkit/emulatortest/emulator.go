// Package emulatortest runs Azurite and fake-gcs-server, the emulators of Azure Blob Storage and Google Cloud Storage,
// on loopback ports. scripts/emulators.sh installs them.
package emulatortest

import (
	"bytes"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/bucket"
)

// Emulator is a running emulator. Its configurations are in Thanos' format.
type Emulator struct {
	// Config returns the configuration of a bucket, which need not exist.
	Config func(name string) string
	// WrongCredentials is like Config, but its credentials are refused.
	WrongCredentials func(name string) string
	// CredentialsError and BucketError are parts of the errors for wrong credentials and for a missing bucket.
	CredentialsError, BucketError string

	create func(t *testing.T, name string)
}

// NewBucket creates an empty bucket, and returns its name.
func (e Emulator) NewBucket(t *testing.T) string {
	t.Helper()
	name := strings.ToLower(rand.Text())
	e.create(t, name)
	return name
}

// Each runs a subtest with each emulator. It skips the test in a build without GCS, so only make test-emulators runs
// it. The subtests may be parallel, but t must not be, because Each sets environment variables.
func Each(t *testing.T, test func(*testing.T, Emulator)) {
	_, err := bucket.Open([]byte("type: GCS"), nil, nil) // Open does not use the network
	if errors.Is(err, bucket.ErrType) {
		t.Skip("runs in make test-emulators")
	}
	azure, gcs := startAzurite(t), startGCS(t)
	t.Run("Azurite", func(t *testing.T) { test(t, azure) })
	t.Run("fake-gcs-server", func(t *testing.T) { test(t, gcs) })
}

func freeAddress(t *testing.T) (host, port string) {
	free := testkit.Listen(t)
	host, port, err := net.SplitHostPort(free.Addr().String())
	require.NoError(t, err)
	require.NoError(t, free.Close())
	return host, port
}

// start runs a program until the test ends, and waits until it listens on the address.
func start(t *testing.T, address string, env []string, program string, args ...string) {
	cmd := exec.CommandContext(t.Context(), testkit.Program(t, program), args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append([]string{"HOME=" + cmd.Dir, "PATH=" + os.Getenv("PATH")}, env...)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context kills the process
		if t.Failed() {
			t.Logf("%s: %s", program, &output)
		}
	})
	testkit.Eventually(t, program+" listens", func() error {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
