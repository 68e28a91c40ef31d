package consensus

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

func TestLargeBatchesAreSentInParts(t *testing.T) {
	sent := func(accepted int, sizes ...int) (parts []string) {
		req := &raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: 1, LeaderCommitIndex: 20}
		for i, size := range sizes {
			req.Entries = append(req.Entries, &raft.Log{Index: uint64(11 + i), Term: 2, Data: make([]byte, size)})
		}
		var resp raft.AppendEntriesResponse
		require.NoError(t, appendInParts(req, &resp, func(part *raft.AppendEntriesRequest) error {
			parts = append(parts, fmt.Sprintf("%d after %d/%d, commit %d", len(part.Entries), part.PrevLogEntry, part.PrevLogTerm, part.LeaderCommitIndex))
			resp.Success = len(parts) <= accepted
			return nil
		}))
		require.Equal(t, len(parts) <= accepted, resp.Success)
		return parts
	}
	require.Equal(t, []string{"0 after 10/1, commit 20"}, sent(1))
	require.Equal(t, []string{"2 after 10/1, commit 20"}, sent(1, maxPartBytes-1, 1))
	split := []string{"2 after 10/1, commit 12", "1 after 12/2, commit 13", "1 after 13/2, commit 20"}
	require.Equal(t, split, sent(3, 1, 1, 2*maxPartBytes, 1))
	require.Equal(t, split[:2], sent(1, 1, 1, 2*maxPartBytes, 1))
}
