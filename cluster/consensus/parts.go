package consensus

import "github.com/hashicorp/raft"

// maxPartBytes limits the entries of one request, unless a single entry is larger.
const maxPartBytes = 1 << 20

// appendInParts sends a request's entries in consecutive requests, and stops at the first failure. Raft batches
// entries only by their number, so a broken connection would otherwise repeat a whole batch of rule files.
func appendInParts(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, send func(*raft.AppendEntriesRequest) error) error {
	rest := *req
	for {
		count, bytes := 0, 0
		for _, entry := range rest.Entries {
			bytes += len(entry.Data)
			if count > 0 && bytes > maxPartBytes {
				break
			}
			count++
		}
		if count == len(rest.Entries) {
			return send(&rest)
		}
		part, last := rest, rest.Entries[count-1]
		part.Entries = rest.Entries[:count]
		part.LeaderCommitIndex = min(rest.LeaderCommitIndex, last.Index) // the follower's later entries may be stale
		if err := send(&part); err != nil || !resp.Success {
			return err
		}
		*resp = raft.AppendEntriesResponse{}
		rest.Entries = rest.Entries[count:]
		rest.PrevLogEntry, rest.PrevLogTerm = last.Index, last.Term
	}
}
