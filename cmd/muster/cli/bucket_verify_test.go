package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func runBucketVerify(t *testing.T, conf string, flags ...string) (stdout, stderr string, code int) {
	var out, msg bytes.Buffer
	code = Run(t.Context(), append([]string{"muster", "bucket", "verify", "--objstore.config", conf}, flags...), &out, &msg)
	return out.String(), msg.String(), code
}

// publishCatalogue gives the bucket in root a catalogue with one of its blocks.
func publishCatalogue(t *testing.T, root string, id ulid.ULID) {
	opened, err := filesystem.NewBucket(root)
	require.NoError(t, err)
	header := catalogue.Header{Cluster: "c", Labels: catalogue.Labels{Tenant: "tenant_id"}, ListedMs: 1}
	m, err := catalogue.ReadMeta(t.Context(), opened, id, header.Labels)
	require.NoError(t, err)
	cache := catalogue.Cache{Bucket: opened, Path: filepath.Join(t.TempDir(), "catalogue"), Cluster: func() string { return "c" }, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	require.NoError(t, cache.Publish(t.Context(), catalogue.New(header, []catalogue.Block{m.Block})))
}

func TestBucketVerifyPassesOnlyIfItHasReadIntactBlocks(t *testing.T) {
	root := filepath.Join(t.TempDir(), "bucket")
	conf := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", root)
	_, msg, code := runBucketVerify(t, conf)
	require.Equal(t, exitFailed, code)
	require.Contains(t, msg, "the bucket has no block to verify")
	require.Contains(t, msg, root)
	require.NoDirExists(t, root)

	require.NoError(t, os.Mkdir(root, 0o700))
	id := shiptest.WriteBlock(t, root, 0, 1)
	block, err := blockdir.Read(filepath.Join(root, id.String()), id)
	require.NoError(t, err)
	m, err := layout.MetaOf(block, id, shiptest.ExternalLabels("team-a"), time.Now())
	require.NoError(t, err)
	text, err := m.Encode()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(block.Dir, layout.MetaName), text, 0o600))

	out, msg, code := runBucketVerify(t, conf, "-t", "team-a")
	require.Equal(t, exitUnhealthy, code, msg)
	require.Contains(t, out, "missing blocks cannot be detected\nFAILED: 1 block intact")

	publishCatalogue(t, root, id)
	out, msg, code = runBucketVerify(t, conf, "-t", "team-a")
	require.Equal(t, exitOK, code, msg)
	require.Equal(t, id.String()+" intact (1 of the bucket's 1)\n", msg)
	require.Contains(t, out, "\nPASSED: read every checksum of 1 block")

	_, msg, code = runBucketVerify(t, conf, "-t", "team-b")
	require.Equal(t, exitFailed, code)
	require.Contains(t, msg, "choose among team-a")

	require.NoError(t, os.Remove(filepath.Join(block.Dir, layout.IndexName)))
	out, msg, code = runBucketVerify(t, conf, "-o", "json")
	require.Equal(t, exitUnhealthy, code)
	require.Empty(t, msg)
	var got verifiedBucket
	require.NoError(t, json.Unmarshal([]byte(out), &got))
	require.False(t, got.Passed)
	require.Equal(t, id, got.Faults[0].ID)
}

func TestBucketVerifyReportsARefusalWithoutTheKeys(t *testing.T) {
	const secret = "wJalrXUtnFEMIK7MDENG"
	s3 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>AccessDenied</Code><Message>wrong key %s</Message></Error>", secret)
	}))
	defer s3.Close()
	file := filepath.Join(t.TempDir(), "objstore.yml")
	conf := fmt.Appendf(nil, "{type: S3, config: {bucket: metrics, region: r, endpoint: %q, insecure: true, access_key: id, secret_key: %s}}", s3.Listener.Addr(), secret)
	require.NoError(t, os.WriteFile(file, conf, 0o600))
	var out bytes.Buffer
	code := Run(t.Context(), []string{"muster", "bucket", "verify", "--objstore.config-file", file}, &out, &out)
	require.Equal(t, exitFailed, code)
	require.Contains(t, out.String(), "the verification did not finish")
	require.Contains(t, out.String(), "wrong key")
	require.NotContains(t, out.String(), secret)
}
