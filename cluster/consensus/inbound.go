package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"
)

// Consumer returns the channel of incoming Raft requests.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// receive passes incoming requests to Raft until the transport is closed.
func (t *transport) receive() {
	for {
		select {
		case <-t.closed:
			return
		case rpc := <-t.inbound.Consumer():
			switch req := rpc.Command.(type) {
			case *raft.InstallSnapshotRequest:
				t.receivers.Go(func() { t.receiveSnapshot(rpc, req) })
				continue
			case *raft.AppendEntriesRequest:
				t.skipCompacted(req)
			case *raft.RequestPreVoteRequest:
				if t.avoidsElections() {
					rpc.Respond(&raft.RequestPreVoteResponse{}, errAbandoned)
					continue
				}
			}
			t.deliver(rpc)
		}
	}
}

func (t *transport) deliver(rpc raft.RPC) {
	select {
	case t.requests <- rpc:
	case <-t.closed:
	}
}

// receiveSnapshot reads a snapshot into memory before it passes the request to Raft. Raft would read it in its main
// loop, which meanwhile responds to no heartbeat, vote request or Watchdog probe. A crash loses only the transfer.
func (t *transport) receiveSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) {
	var data bytes.Buffer
	if _, err := io.CopyN(&data, rpc.Reader, req.Size); err != nil {
		rpc.Respond(&raft.InstallSnapshotResponse{}, fmt.Errorf("receive a snapshot: %w", err))
		return
	}
	// Raft would go back to an older snapshot, and then need entries that may have been compacted.
	if r := t.raft.Load(); r != nil && req.LastLogIndex <= r.AppliedIndex() {
		term := r.CurrentTerm()
		rpc.Respond(&raft.InstallSnapshotResponse{Term: term, Success: term == req.Term}, nil)
		return
	}
	done := make(chan raft.RPCResponse, 1)
	t.deliver(raft.RPC{Command: req, Reader: &data, RespChan: done})
	select {
	case result := <-done:
		if resp, ok := result.Response.(*raft.InstallSnapshotResponse); ok && resp.Success {
			result.Error = dropSuperseded(t.logs, req.LastLogIndex, req.LastLogTerm)
		}
		rpc.Respond(result.Response, result.Error)
	case <-t.closed:
	}
}

// dropSuperseded deletes the log up to a snapshot's last entry, unless the log has that entry. Raft keeps such a log
// when it installs a snapshot, and would later replicate its uncommitted entries as if they were committed. Each start
// repeats this, in case of a crash after the installation.
func dropSuperseded(logs raft.LogStore, index, term uint64) error {
	first, err := logs.FirstIndex()
	if err != nil || first == 0 || first > index {
		return err
	}
	var entry raft.Log
	err = logs.GetLog(index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) || (err == nil && entry.Term != term) {
		err = logs.DeleteRange(first, index)
	}
	if err != nil {
		return fmt.Errorf("delete the log entries before the snapshot at index %d: %w", index, err)
	}
	return nil
}

// skipCompacted removes the applied entries from a request whose previous entry this node has compacted. A leader
// sends such a request after a lost response, and Raft would reject it and every earlier request. Applied entries are
// committed, so they match the log of any leader whose term Raft accepts.
func (t *transport) skipCompacted(req *raft.AppendEntriesRequest) {
	r := t.raft.Load()
	if r == nil || isHeartbeat(req) || req.PrevLogEntry > r.LastIndex() {
		return
	}
	applied := r.AppliedIndex()
	if req.PrevLogEntry > applied {
		return
	}
	if err := t.logs.GetLog(max(req.PrevLogEntry, 1), &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) {
		return
	}
	last := req.PrevLogEntry + uint64(len(req.Entries))
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, last) // this node's later entries may be stale
	req.Entries = slices.DeleteFunc(req.Entries, func(entry *raft.Log) bool { return entry.Index <= applied })
	req.PrevLogEntry = 0 // disables Raft's check of the previous entry
	req.PrevLogTerm = 0
}
