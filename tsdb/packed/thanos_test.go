package packed_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// Thanos uploads a block without reading its chunks. A command that reads them must fail, and keep the block.
func TestThanosRefusesAPackedBlock(t *testing.T) {
	testkit.Thanos(t)
	const id = "01000000000000000000000000"
	from, bucket := t.TempDir(), t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(from, id), os.DirFS("testdata/packed-1")))
	thanos := func(args ...string) (string, error) {
		config := "--objstore.config={type: FILESYSTEM, config: {directory: " + bucket + "}}"
		out, err := exec.CommandContext(t.Context(), "thanos", append([]string{"tools", "bucket", config}, args...)...).CombinedOutput()
		return string(out), err
	}
	out, err := thanos("upload-blocks", "--path", from, "--label", `source="copy"`)
	require.NoError(t, err, out)

	out, err = thanos("rewrite", "--id", id, "--tmp.dir", t.TempDir(), "--no-dry-run", "--delete-blocks", `--rewrite.to-delete-config=[{matchers: '{a="b"}'}]`)
	require.Error(t, err, out)
	require.Contains(t, out, "invalid chunk format version")
	require.NoFileExists(t, filepath.Join(bucket, id, "deletion-mark.json"))
}
