// Package clustertest has commands and files for the tests of cluster and of its parts.
package clustertest

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// StoreID is the id of the n-th data directory.
func StoreID(n uint64) (id [16]byte) {
	binary.BigEndian.PutUint64(id[8:], n)
	return id
}

// PutTenant creates a tenant.
func PutTenant(id string) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: id}}}
}

// InitialState is the state of a cluster that consists of n1.
func InitialState(t testing.TB) *state.State {
	t.Helper()
	cmd := InitCommand()
	cmd.TimeMs = time.Now().UnixMilli()
	st, res := state.EmptyState().Apply(11, cmd)
	if res.Refusal != nil {
		t.Fatal(res.Refusal)
	}
	return st
}

// CreateToken makes a node's token whose secret nobody knows.
func CreateToken(id string, expiresMs int64) *clusterpb.Command {
	hash := sha256.Sum256([]byte(id))
	return &clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{
		Token: &clusterpb.Token{Id: id, Role: clusterpb.TokenRole_ROLE_NODE, Hash: hash[:], ExpiresMs: expiresMs},
	}}}
}

// Removal begins the removal of a member.
func Removal(name string) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_BeginRemoval{BeginRemoval: &clusterpb.BeginRemoval{Name: name}}}
}

// InitCommand creates a cluster that consists of n1.
func InitCommand() *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
		Name: "prod", Id: "00112233445566778899aabbccddeeff", Slots: 64,
		Member:  &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: bytes.Repeat([]byte{1}, 32)},
		StoreId: bytes.Repeat([]byte{2}, 16),
	}}}
}

// NextVersion is the one that the next release brings.
const NextVersion = state.NewestVersion + 1

// Future is a command that only software of the next cluster version knows.
func Future() *clusterpb.Command {
	cmd := &clusterpb.Command{}
	cmd.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
	return cmd
}
