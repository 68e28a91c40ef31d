// Package miniotest runs a real MinIO server for integration tests.
package miniotest

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// MaxVersions is the server's limit on the versions of one object. It is low, so that tests reach it.
const MaxVersions = 6

const user, password, region = "test", "test-secret", "us-east-1"

// Server is a MinIO process on a loopback port.
type Server struct{ client *minio.Client }

// Start runs the minio on the PATH until the test ends. A machine that cannot install MinIO skips the test, even in CI.
func Start(t *testing.T) Server {
	t.Helper()
	if !isInstalled("minio") && !isInstalled("micromamba") {
		testkit.NotRun(t, "minio on the PATH, which `make test-all` installs with micromamba")
	}
	program, dir, free := testkit.Program(t, "minio"), t.TempDir(), testkit.Listen(t)
	address := free.Addr().String()
	require.NoError(t, free.Close())
	cmd := exec.CommandContext(t.Context(), program, "server", "--address", address, "--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "data"))
	cmd.Env = []string{
		"HOME=" + dir, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + password,
		fmt.Sprint("MINIO_API_OBJECT_MAX_VERSIONS=", MaxVersions),
	}
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context kills the process
		if t.Failed() {
			t.Log(output.String())
		}
	})
	client, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(user, password, ""), Region: region, MaxRetries: 1})
	require.NoError(t, err)
	testkit.Eventually(t, "MinIO starts", func() error {
		_, err := client.ListBuckets(t.Context())
		return err
	})
	return Server{client}
}

func isInstalled(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// NewBucket creates a bucket, and returns its configuration in Thanos' format.
func (s Server) NewBucket(t *testing.T, versioning bool) string {
	t.Helper()
	name := strings.ToLower(rand.Text())
	require.NoError(t, s.client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{}))
	if versioning {
		require.NoError(t, s.client.EnableVersioning(t.Context(), name))
	}
	return s.config(name, credentials.Value{AccessKeyID: user, SecretAccessKey: password})
}

// NewBucketWithPolicy is like NewBucket, but its credentials have only the permissions of a policy for a bucket named
// metrics.
func (s Server) NewBucketWithPolicy(t *testing.T, policy string) string {
	t.Helper()
	name := strings.ToLower(rand.Text())
	require.NoError(t, s.client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{}))
	session, err := credentials.NewSTSAssumeRole(s.client.EndpointURL().String(), credentials.STSAssumeRoleOptions{
		AccessKey: user, SecretKey: password, Location: region, Policy: strings.ReplaceAll(policy, ":::metrics", ":::"+name),
	})
	require.NoError(t, err)
	var keys credentials.Value
	testkit.Eventually(t, "MinIO issues credentials", func() error {
		keys, err = session.GetWithContext(s.client.CredContext())
		return err
	})
	return s.config(name, keys)
}

func (s Server) config(bucket string, keys credentials.Value) string {
	return fmt.Sprintf("{type: S3, config: {bucket: %q, endpoint: %q, region: %s, insecure: true, access_key: %s, secret_key: %s, session_token: %q}}",
		bucket, s.client.EndpointURL().Host, region, keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken)
}
