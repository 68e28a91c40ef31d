package raftdir

import (
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ServerID returns a node's Raft server ID: the node's name and the ID of its data directory, which
// holds the log and the vote. A node with a new data directory is a different Raft server, so it
// cannot vote twice in a term that it has forgotten.
//
// For the same reason, a node that discards its control state but keeps its samples gets a new
// server number. Number 0 is omitted from the ID.
func ServerID(name string, store []byte, number uint64) raft.ServerID {
	id := name + "/" + hex.EncodeToString(store)
	if number > 0 {
		id += "/" + strconv.FormatUint(number, 10)
	}
	return raft.ServerID(id)
}

// NodeName returns the node name in a Raft server ID.
func NodeName(id raft.ServerID) string {
	name, _, _ := strings.Cut(string(id), "/")
	return name
}

// HostName returns the part of a Raft server ID after the node name, formatted as a host name. It
// distinguishes a node's successive Raft servers.
func HostName(id raft.ServerID) string {
	_, rest, _ := strings.Cut(string(id), "/")
	return strings.ReplaceAll(rest, "/", ".")
}

// ServerIDOf returns the Raft server ID of a member.
func ServerIDOf(st *state.State, m *clusterpb.Member) raft.ServerID {
	return ServerID(m.GetName(), st.Store(state.StoreOf(m.GetStore())).GetId(), m.GetServer())
}
