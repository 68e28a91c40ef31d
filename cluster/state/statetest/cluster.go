// Package statetest builds control states for tests: a cluster that is changed command
// by command, as Raft's log would change it.
package statetest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Cluster is the committed control state of a cluster. Its methods may be called
// concurrently.
type Cluster struct {
	t   testing.TB
	now func() time.Time

	mu    sync.Mutex
	state *state.State
}

// New creates a cluster of the newest version with the single node n1. Its default ring has one replica and four slots.
// nil settings mean the defaults. now provides the command timestamps.
func New(t testing.TB, now func() time.Time, settings *clusterpb.Settings) *Cluster {
	t.Helper()
	return NewAt(t, state.NewestVersion, now, settings)
}

// NewAt is New for a test of what a cluster keeps from an older cluster version.
func NewAt(t testing.TB, version uint32, now func() time.Time, settings *clusterpb.Settings) *Cluster {
	t.Helper()
	c := From(t, now, state.EmptyState())
	id := StoreID("n1")
	c.Apply(&clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0a", 16), Member: member("n1"), StoreId: id[:],
		Settings: settings, ReplicationFactor: 1, Slots: 4, ClusterVersion: version,
	})
	return c
}

// From returns a Cluster that starts from an existing state.
func From(t testing.TB, now func() time.Time, st *state.State) *Cluster {
	return &Cluster{t: t, now: now, state: st}
}

// State is the newest state.
func (c *Cluster) State() *state.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Join adds an active member. It holds no slots until they are moved to it.
func (c *Cluster) Join(name string) {
	c.t.Helper()
	id, token := StoreID(name), "join-"+name
	c.Apply(
		&clusterpb.CreateToken{Token: &clusterpb.Token{
			Id: token, Role: clusterpb.TokenRole_ROLE_NODE, Hash: padded(token), ExpiresMs: c.now().Add(time.Hour).UnixMilli(),
		}},
		&clusterpb.AddMember{Member: member(name), StoreId: id[:], TokenId: token},
		&clusterpb.ActivateMember{Name: name},
	)
}

// PutTenant creates a tenant and returns its incarnation number, which is the revision of its
// creation.
func (c *Cluster) PutTenant(id string) uint64 {
	c.t.Helper()
	c.Apply(&clusterpb.PutTenant{Id: id})
	return c.State().Tenant(id).GetIncarnation()
}

// Apply applies changes, each a message from clusterpb.Command's oneof, and fails the test if one
// is refused.
func (c *Cluster) Apply(changes ...proto.Message) {
	c.t.Helper()
	c.ApplyAt(c.now().UnixMilli(), changes...)
}

// ApplyAt is Apply at another time, in Unix milliseconds.
func (c *Cluster) ApplyAt(ms int64, changes ...proto.Message) {
	c.t.Helper()
	for _, change := range changes {
		if res := c.commit(ms, Command(change)); res.Refusal != nil {
			c.t.Fatalf("%T: %v", change, res.Refusal)
		}
	}
}

// Propose stands in for cluster.Node.Propose.
func (c *Cluster) Propose(_ context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	res := c.commit(c.now().UnixMilli(), cmd)
	return &clusterpb.ProposeResponse{Revision: res.Revision, Refusal: res.Refusal}, nil
}

func (c *Cluster) commit(ms int64, cmd *clusterpb.Command) (res state.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd.TimeMs = ms
	c.state.PlanPlacement(cmd)
	c.state, res = c.state.Apply(c.state.Revision()+1, cmd)
	return res
}

// Command wraps a change in a clusterpb.Command.
func Command(change proto.Message) *clusterpb.Command {
	cmd := &clusterpb.Command{}
	m := change.ProtoReflect()
	for fields, i := cmd.ProtoReflect().Descriptor().Oneofs().ByName("change").Fields(), 0; ; i++ {
		if f := fields.Get(i); f.Message().FullName() == m.Descriptor().FullName() { // Get panics if no field has the change's type
			cmd.ProtoReflect().Set(f, protoreflect.ValueOfMessage(m))
			return cmd
		}
	}
}

// StoreID is the id of a node's store.
func StoreID(node string) (id [16]byte) {
	copy(id[:], node)
	return id
}

func member(name string) *clusterpb.Member {
	return &clusterpb.Member{Name: name, Address: "127.0.0.1:1", KeyHash: padded(name)}
}

// padded pads text to the length of a SHA-256 hash.
func padded(text string) []byte { return append(make([]byte, 32-len(text)), text...) }
