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

// Formation is how this node gets into a cluster: it creates one (init.go), joins one
// (join.go), or recovers one whose voters are lost (recover.go).
//
// Each of these starts Raft or replaces it, and holds its lock: one of them runs at a time, and none
// beside a restart of Raft or the end of the node.
type Formation struct {
	Name, DataDir string
	Version       string // of this binary
	StoreID       [16]byte
	// Member is this node as it presents itself.
	Member     func() *clusterpb.Member
	Timing     timing.Timing
	Log        *slog.Logger
	Door       *door.Door
	Raft       *consensus.Host
	Members    *roster.Members
	Certs      *certs.Keeper
	Generation *generation.Directory

	promise atomic.Pointer[Promise] // changed under the lock
}

// Resume takes this node's place in its cluster after a start, if it has one. The caller holds Raft's lock.
func (f *Formation) Resume(ctx context.Context) error {
	if err := f.loadPromise(); err != nil {
		return err
	}
	switch creds, err := f.Certs.Dir.Credentials(); {
	case errors.Is(err, pki.ErrNotFound):
		return f.resumeInit(ctx)
	case err != nil:
		return fmt.Errorf("this node's certificate: %w", err)
	case creds.Identity.Name != f.Name:
		return fmt.Errorf("this data directory is node %s of cluster %s, not %s: start it with --node-name %s",
			creds.Identity.Name, creds.Identity.Cluster, f.Name, creds.Identity.Name)
	default:
		return f.start(creds)
	}
}

// start starts Raft on what the disk holds, and takes part.
func (f *Formation) start(creds *pki.Credentials) error {
	e, err := f.Raft.StartEngine()
	if err != nil {
		return err
	}
	f.takePart(e, creds)
	return nil
}

// takePart makes this node a member that the others can reach: it shows its certificate and
// runs what belongs to Raft.
func (f *Formation) takePart(e *consensus.Engine, creds *pki.Credentials) {
	f.Door.SetIdentity(creds)
	f.Certs.NoteCAKey()
	if f.promise.Load() != nil { // it is kept
		if err := f.savePromise(nil); err != nil {
			f.Log.Warn("the file promise.json is out of date and could not be removed", "err", err)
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

// AwaitLeadership waits until this node, the only voter, leads and has applied all. Raft
// would first listen for another leader, for one to two heartbeat timeouts.
func (f *Formation) AwaitLeadership(ctx context.Context, e *consensus.Engine) error {
	if err := e.CheckLeader(); err != nil {
		f.Log.Warn("raft waits for a leader before it elects this node", "err", err)
	}
	for {
		_, err := e.Barrier(ctx)
		if err == nil {
			return nil
		}
		if f.Raft.Pause(ctx) != nil {
			return fmt.Errorf("wait until this node leads: %w", err)
		}
	}
}

// asMember is this node with its key.
func (f *Formation) asMember(keyHash []byte) *clusterpb.Member {
	m := f.Member()
	m.KeyHash = keyHash
	return m
}

// soleServer is this node as Raft's only server.
func (f *Formation) soleServer(st *state.State) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raftdir.ServerIDOf(st, st.Member(f.Name)), Address: raft.ServerAddress(f.Name)}
}
