package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/raftdir"
)

// confirmWait is how long a read waits for the chosen voters before it uses a barrier, which reaches all voters.
const confirmWait = 200 * time.Millisecond

// readIndex is the state with which a leader serves reads without writing to its log.
type readIndex struct {
	// term and index identify a barrier that this node has committed and applied as the leader.
	term, index uint64
	// voters holds the other voters at that index. Voters that have failed to respond are last.
	voters []raft.Server
	needed int // number of other voters that form a majority with this node
}

// ReadPoint is like Barrier, but needs no fsync while the log ends with an earlier barrier. No other leader can have
// committed anything if a majority of the voters still accepts that barrier's term after the call. Raft's own
// VerifyLeader does not prove this: it counts non-voters, and responses to earlier requests.
//
// It must not be called concurrently.
func (e *Engine) ReadPoint(ctx context.Context) (uint64, error) {
	term, last := e.Raft.CurrentTerm(), e.Raft.LastIndex()
	if r := &e.reads; term == r.term && last == r.index && e.Leads() && e.Halted() == nil && e.confirmTerm() {
		return e.fsm.Applied(), nil
	}
	tellsCommit := e.Raft.CommitIndex() >= last // otherwise followers need another entry to learn of the commit promptly
	revision, err := e.Barrier(ctx)
	servers := e.Servers()
	if err == nil && tellsCommit && e.Raft.LastIndex() == last+1 && e.Raft.CurrentTerm() == term {
		e.reads.record(term, last+1, e.Local, servers)
	}
	return revision, err
}

// record notes a barrier and the committed configuration at its index.
func (r *readIndex) record(term, index uint64, local raft.ServerID, servers []raft.Server) {
	voters := slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	others := slices.DeleteFunc(slices.Clone(voters), func(s raft.Server) bool { return s.ID == local })
	slices.SortStableFunc(others, func(a, b raft.Server) int { return slices.Index(r.voters, a) - slices.Index(r.voters, b) })
	if len(others) < len(voters) {
		*r = readIndex{term: term, index: index, voters: others, needed: len(voters) / 2}
	}
}

// confirmTerm sends a heartbeat to just enough voters, and reports whether all of them accept it in time.
func (e *Engine) confirmTerm() bool {
	r := &e.reads
	term, waiting := r.term, slices.Clone(r.voters[:r.needed])
	accepted := make(chan raft.Server, len(waiting))
	for _, s := range waiting {
		e.goroutines.Go(func() {
			if e.acceptsTerm(s, term) {
				accepted <- s
			}
		})
	}
	timeout := time.NewTimer(confirmWait)
	defer timeout.Stop()
	for len(waiting) > 0 {
		select {
		case voter := <-accepted:
			waiting = slices.DeleteFunc(waiting, func(s raft.Server) bool { return s == voter })
		case <-timeout.C:
			r.voters = slices.DeleteFunc(r.voters, func(s raft.Server) bool { return slices.Contains(waiting, s) })
			r.voters = append(r.voters, waiting...)
			return false
		}
	}
	return true
}

func (e *Engine) acceptsTerm(s raft.Server, term uint64) bool {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(e.Local), Addr: []byte(raftdir.NodeName(e.Local))}
	var response raft.AppendEntriesResponse
	err := e.transport.AppendEntries(s.ID, s.Address, &raft.AppendEntriesRequest{RPCHeader: header, Term: term}, &response)
	return err == nil && response.Success && response.Term == term
}
