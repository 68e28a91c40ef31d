package cli

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/blocks"
)

func TestBlocksThatWaitAreShownWithTheReason(t *testing.T) {
	var out, msg bytes.Buffer
	stdio{&out, &msg}.blocks(blocks.Answer{Nodes: []blocks.Node{
		{
			Node: "n1", LocalBlocks: 4, LocalBytes: 3 << 20, Bucket: true, UploadedBlocks: 3, UploadedBytes: 2 << 20, NotUploaded: 1,
			OldestNotUploaded: "2026-12-20T10:00:00Z", LastUpload: "2026-12-20T08:31:00Z", Error: "access denied", FailingSince: "2026-12-20T10:31:00Z",
		},
		{Node: "n2", LocalBlocks: 4, LocalBytes: 3 << 20},
	}, Missing: []string{"n3"}})
	columns := strings.NewReplacer("  ", " ")
	text := out.String()
	for columns.Replace(text) != text {
		text = columns.Replace(text)
	}
	require.Equal(t, `NODE BLOCKS DISK IN BUCKET SIZE WAITING OLDEST ENDS LAST UPLOAD
n1 4 3.0 MiB 3 2.0 MiB 1 2026-12-20T10:00:00Z 2026-12-20T08:31:00Z
n2 4 3.0 MiB no bucket - - - -
! n1: bucket requests have been failing since 2026-12-20T10:31:00Z: access denied
`, text)
	require.Contains(t, msg.String(), "n3")
}
