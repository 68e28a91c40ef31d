package prom

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestADeletedBlockWhoseDirectoryRemainsIsNotRequired(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		objects, dir := h.bucket.Bucket, h.older.ID.String()
		unmark := func() {
			require.NoError(t, objects.Delete(t.Context(), dir+"/deletion-mark.json"))
			h.bucket.list()
		}
		h.bucket.mark(h.older)
		h.bucket.list()
		unmark()
		requireValue(t, m, "a", countAll, 5)

		h.bucket.mark(h.older)
		h.bucket.list()
		h.gateway.SetBlocks(h.newer)
		// Thanos deletes directory objects last, after the mark, and ignores a failure.
		require.NoError(t, objects.Upload(t.Context(), dir+"/chunks/", strings.NewReader("")))
		require.NoError(t, objects.Delete(t.Context(), dir+"/meta.json"))
		unmark()
		requireValue(t, m, "a", countAll, 3)
	})
}
