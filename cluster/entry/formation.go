package entry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ErrExists means that this node belongs to a cluster already.
var ErrExists = errors.New("this node belongs to a cluster already")

// Formation gets this node into a cluster by creating one (init.go), joining one (join.go), or
// recovering one whose voters are lost (recover.go).
//
// Each of these operations starts or replaces Raft and holds the Raft host's lock, so they never
// run concurrently with each other, a Raft restart or node shutdown.
type Formation struct {
	Name, DataDir string
	Version       string // release version of this binary
	StoreID       [16]byte
	// Member returns this node's member entry, with its name and addresses.
	Member     func() *clusterpb.Member
	Timing     timing.Timing
	Log        *slog.Logger
	Door       *door.Door
	Raft       *consensus.Host
	Members    *roster.Members
	Certs      *certs.Keeper
	Generation *generation.Directory
	// NewestSample returns the timestamp of the newest sample that this node has stored, or 0. It may be nil.
	NewestSample func() int64
	// InitialNetworks is the value of --trusted-networks, or nil.
	InitialNetworks []string

	hasFormerState atomic.Bool
	promise        atomic.Pointer[Promise] // this node's commitment to let a specific node create the cluster; written only under the Raft host's lock
}

// Resume restores this node's cluster membership, if any, after a start. The caller holds the Raft
// host's lock.
func (f *Formation) Resume(ctx context.Context) error {
	f.findFormerState()
	if err := f.loadPromise(); err != nil {
		return err
	}
	switch creds, err := f.Certs.Dir.Credentials(); {
	case errors.Is(err, pki.ErrNotFound):
		return f.resumeInit(ctx)
	case err != nil:
		return fmt.Errorf("load this node's certificate: %w", err)
	case creds.Identity.Name != f.Name:
		return fmt.Errorf("this data directory is node %s of cluster %s, not %s: start it with --node-name %s",
			creds.Identity.Name, creds.Identity.Cluster, f.Name, creds.Identity.Name)
	default:
		return f.start(creds)
	}
}

// start starts Raft from the on-disk state and activates this node's membership.
func (f *Formation) start(creds *pki.Credentials) error {
	e, err := f.Raft.StartEngine()
	if err != nil {
		return err
	}
	f.startMembership(e, creds)
	return nil
}

// startMembership makes this node reachable as a member: it installs its certificate on the member port
// and starts the engine's loops.
func (f *Formation) startMembership(e *consensus.Engine, creds *pki.Credentials) {
	f.Door.SetIdentity(creds)
	f.Certs.NoteCAKey()
	if f.promise.Load() != nil { // the node now has a cluster, so drop its commitment to wait for the node that creates one
		if err := f.savePromise(nil); err != nil {
			f.Log.Warn("cannot remove the obsolete file promise.json", "err", err)
		}
	}
	f.Members.CheckSelf(f.Raft.State())
	f.Raft.Use(e)
	f.Certs.Recheck.Notify()
}

// checkNoCluster fails unless this node is open and belongs to no cluster.
func (f *Formation) checkNoCluster() error {
	switch {
	case f.Raft.Ctx.Err() != nil:
		return consensus.ErrClosed
	case f.Certs.Dir == nil:
		return errors.New("node is not open")
	case f.Raft.Engine() != nil:
		if c := f.Raft.State().Cluster(); c != nil {
			return fmt.Errorf("%w: %s", ErrExists, c.GetName())
		}
		return ErrExists
	}
	return nil
}

// AwaitLeadership waits until this node, the only voter, is the leader and has applied its log. It
// forces an election, because Raft would otherwise wait one to two heartbeat timeouts for another
// leader.
func (f *Formation) AwaitLeadership(ctx context.Context, e *consensus.Engine) error {
	if err := e.CheckLeader(); err != nil {
		f.Log.Warn("cannot force an election; waiting for raft's heartbeat timeout", "err", err)
	}
	for {
		_, err := e.Barrier(ctx)
		if err == nil {
			return nil
		}
		if f.Raft.Pause(ctx) != nil {
			return fmt.Errorf("wait for this node to become the leader: %w", err)
		}
	}
}

// asMember returns this node's member entry with the given key hash.
func (f *Formation) asMember(keyHash []byte) *clusterpb.Member {
	m := f.Member()
	m.KeyHash = keyHash
	return m
}

// soleServer returns this node's entry for a Raft configuration in which it is the only server.
func (f *Formation) soleServer(st *state.State) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raftdir.ServerIDOf(st, st.Member(f.Name)), Address: raft.ServerAddress(f.Name)}
}
