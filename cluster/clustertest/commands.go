// Package clustertest provides commands and file helpers for the tests of package cluster and its
// subpackages.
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

// StoreID returns a fixed ID for the n-th data directory.
func StoreID(n uint64) (id [16]byte) {
	binary.BigEndian.PutUint64(id[8:], n)
	return id
}

// PutTenant returns a command that creates a tenant.
func PutTenant(id string) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: id}}}
}

// InitialState returns the state of a cluster whose only member is n1.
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

// CreateToken returns a command that creates a node token with no usable secret.
func CreateToken(id string, expiresMs int64) *clusterpb.Command {
	hash := sha256.Sum256([]byte(id))
	return &clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{
		Token: &clusterpb.Token{Id: id, Role: clusterpb.TokenRole_ROLE_NODE, Hash: hash[:], ExpiresMs: expiresMs},
	}}}
}

// Removal returns a command that starts the removal of a member.
func Removal(name string) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_BeginRemoval{BeginRemoval: &clusterpb.BeginRemoval{Name: name}}}
}

// InitCommand returns a command that creates a cluster whose only member is n1.
func InitCommand() *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
		Name: "prod", Id: "00112233445566778899aabbccddeeff", Slots: 64, ClusterVersion: state.NewestVersion,
		Member:  &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: bytes.Repeat([]byte{1}, 32)},
		StoreId: bytes.Repeat([]byte{2}, 16),
	}}}
}

// NextVersion is the cluster version of a hypothetical next release.
const NextVersion = state.NewestVersion + 1

// Future returns a command that only a release with the next cluster version would understand.
func Future() *clusterpb.Command {
	cmd := &clusterpb.Command{}
	cmd.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
	return cmd
}
