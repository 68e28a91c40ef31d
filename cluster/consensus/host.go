package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
)

// Host starts Raft on this node's disk. It replaces an instance that is stuck or has diverged
// without restarting the process.
type Host struct {
	// Mutex must be held to start, replace or stop Raft.
	sync.Mutex

	Name, DataDir string
	StoreID       [16]byte
	Timing        timing.Timing
	Log           *slog.Logger
	Door          *door.Door
	FSM           *FSM
	// Ctx is canceled when the node closes. The node then waits for the goroutines in Crew.
	Ctx  context.Context
	Crew *timing.Group
	// Now returns the cluster time, which is used to timestamp commands.
	Now func() time.Time
	// Outdated returns the reason why this node's log must not be used, or "" if it is valid.
	Outdated func() string
	// Loops starts the background loops that run for the lifetime of an engine.
	Loops func(*Engine)

	engine atomic.Pointer[Engine]
	// peersChecked is true once the other voters have had time to report a rollback of this node's data
	// directory.
	peersChecked atomic.Bool
	restarts     atomic.Int64
	diverged     atomic.Pointer[string]
}

// State returns this node's current control state. It is never nil and its revision never
// decreases.
func (h *Host) State() *state.State { return h.FSM.State() }

// Engine returns the running Raft instance, or nil while this node belongs to no cluster.
func (h *Host) Engine() *Engine { return h.engine.Load() }

// Running returns the running Raft instance, or an error that explains why there is none.
func (h *Host) Running() (*Engine, error) {
	switch e := h.Engine(); {
	case e != nil:
		return e, nil
	case h.Ctx.Err() != nil:
		return nil, ErrClosed
	}
	return nil, state.ErrNoCluster
}

// Use makes e the current engine and starts its loops.
func (h *Host) Use(e *Engine) {
	h.engine.Store(e)
	h.Loops(e)
}

// Stop closes the current engine, if there is one.
func (h *Host) Stop() error {
	if e := h.engine.Swap(nil); e != nil {
		return e.Close()
	}
	return nil
}

// Dir returns the path of Raft's directory.
func (h *Host) Dir() string { return h.Path("") }

// Path returns the path of a file in Raft's directory.
func (h *Host) Path(name string) string { return filepath.Join(h.DataDir, "raft", name) }

// OpenStore opens Raft's on-disk storage.
func (h *Host) OpenStore() (*raftdir.Store, error) {
	return raftdir.Open(h.Dir(), raftdir.NewLogger(h.Log))
}

// retryPause is how long a request waits before it looks for a leader again.
const retryPause = 50 * time.Millisecond

// Pause waits before a retry. It returns an error if ctx is done or the node closes.
func (h *Host) Pause(ctx context.Context) error {
	select {
	case <-time.After(retryPause):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-h.Ctx.Done():
		return ErrClosed
	}
}

// AllowTalk lets Raft communicate with peers. It is called once the voters have had time to report
// a rollback of this node's data directory.
func (h *Host) AllowTalk() { h.peersChecked.Store(true) }

// Restarts returns how often Raft was restarted because a leadership transfer was stuck.
func (h *Host) Restarts() int64 { return h.restarts.Load() }

// Diverged returns the leader's latest report of a divergence in this node's state, or "".
func (h *Host) Diverged() string { return textOf(h.diverged.Load()) }

// StartEngine opens Raft's storage, publishes the state that was served before the last shutdown,
// and starts Raft. With an empty directory, the server waits for a leader to contact it.
func (h *Host) StartEngine() (*Engine, error) {
	store, err := h.OpenStore()
	if err != nil {
		return nil, err
	}
	st, err := store.ReplayRecorded(h.FSM.Versions, h.FSM.Step)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore the control state: %w", err), store.Close())
	}
	h.FSM.Begin(st, store)
	if st.Revision() > 0 {
		h.Log.Info("control state restored", "revision", st.Revision(), "members", len(st.Members()), "tenants", st.TenantCount())
	}
	e, err := h.RunRaft(store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return e, nil
}

// RunRaft starts Raft on an open store.
func (h *Host) RunRaft(store *raftdir.Store) (*Engine, error) {
	number, err := readServerNumber(h.Path("server"))
	if err != nil {
		return nil, err
	}
	fsm, err := newCompactor(h.FSM, store.Logs, store.Snapshots)
	if err != nil {
		return nil, err
	}
	e := &Engine{
		Store:    store,
		fsm:      h.FSM,
		Local:    raftdir.ServerID(h.Name, h.StoreID[:], number),
		Began:    time.Now(),
		clock:    h.Now,
		outdated: h.Outdated,
	}
	e.transport = newTransport(h.Door, e.Local, h.checkPeerTraffic, h.Log)
	e.transport.timing = h.Timing
	e.transport.logs = store.Logs
	e.ctx, e.end = context.WithCancel(h.Ctx)
	if e.Raft, err = raft.NewRaft(raftConfig(h.Timing, e.Local, h.Log), fsm, store.Logs, store.Logs, store.Snapshots, e.transport); err != nil {
		e.end()
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), e.transport.Close())
	}
	e.transport.raft.Store(e.Raft)
	e.Go(e.transport.closeUnused)
	e.Go(func(ctx context.Context) { fsm.run(ctx, e.Raft, h.Log) })
	return e, nil
}

func raftConfig(t timing.Timing, local raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = local
	c.HeartbeatTimeout = t.Heartbeat
	c.ElectionTimeout = t.Election
	c.LeaderLeaseTimeout = t.Lease
	c.CommitTimeout = t.Commit
	c.SnapshotInterval = t.SnapshotInterval
	c.SnapshotThreshold = t.SnapshotThreshold
	c.TrailingLogs = t.TrailingLogs
	// A removed node keeps serving its status, so that it can report its removal.
	c.ShutdownOnRemove = false
	c.NoSnapshotRestoreOnStart = false
	c.NoLegacyTelemetry = true
	c.Logger = raftdir.NewLogger(log)
	return c
}

// checkPeerTraffic returns an error if Raft must not exchange messages with peers.
func (h *Host) checkPeerTraffic() error {
	if why := h.Outdated(); why != "" {
		return errors.New(why)
	}
	if !h.peersChecked.Load() {
		return errors.New("this node is still checking with its peers whether its data directory was rolled back")
	}
	return nil
}

// RestartIfStuck restarts Raft if a stuck leadership transfer has blocked all changes for too long.
func (h *Host) RestartIfStuck(ctx context.Context, e *Engine) {
	if e.stuck.Load() == 0 {
		return
	}
	if _, err := e.Barrier(ctx); err != nil && e.isStuck(time.Now(), h.Timing.Patience) {
		h.Crew.Go(func() { h.Restart(e) })
	}
}

// Restart replaces a stuck Raft instance with a new instance on the same storage. The state stays
// published meanwhile.
func (h *Host) Restart(old *Engine) {
	h.replace(old, func() (*Engine, error) {
		h.restarts.Add(1)
		h.Log.Error("leadership transfer is stuck, restarting raft", "after", h.Timing.Patience)
		if err := old.halt(); err != nil {
			h.Log.Error("stopping raft failed", "err", err)
		}
		return h.RunRaft(old.Store)
	})
}

// replace replaces the given Raft engine with the engine that the start callback returns, unless it
// has already been replaced.
func (h *Host) replace(old *Engine, start func() (*Engine, error)) {
	h.Lock()
	defer h.Unlock()
	if h.Ctx.Err() != nil || h.engine.Load() != old {
		return
	}
	e, err := start()
	if err != nil {
		// The node keeps serving its state and samples, but needs a restart to apply changes.
		h.Log.Error("cannot restart raft; restart this node", "err", err)
		return
	}
	h.Use(e)
}

// Judged records the result of the leader's comparison of this node's control state with the
// majority's. The why argument describes the difference, or is "" if there is none. If the states
// differ and this node is a non-voter, it discards its Raft log and fetches it again.
func (h *Host) Judged(e *Engine, why string) {
	h.diverged.Store(&why)
	if why == "" || h.FSM.Doubted() != "" || !h.hasNoVote(e) {
		return
	}
	h.Crew.Go(func() { h.FetchAnew(e, why) })
}

// Doubt returns the reason why this node believes that its state differs from the cluster's, or "".
func (h *Host) Doubt() string {
	if e := h.engine.Load(); e != nil && e.Leads() {
		return h.FSM.Doubted() // this node is now the leader, so it ignores a previous leader's report that its state differs
	}
	return cmp.Or(h.FSM.Doubted(), h.Diverged())
}

// hasNoVote reports whether this node is a non-voter in both the committed and the latest
// configuration. A voter must not discard its log, because the quorum depends on it.
func (h *Host) hasNoVote(e *Engine) bool {
	for _, servers := range [][]raft.Server{h.FSM.Configuration().Servers, e.Servers()} {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == e.Local && s.Suffrage == raft.Nonvoter }) {
			return false
		}
	}
	return true
}

// FetchAnew discards this node's Raft log so that the leader sends it again, from a snapshot or
// from the start. Samples are not affected, and the current state is served until the new state is
// complete. The discarded files are quarantined for diagnosis.
func (h *Host) FetchAnew(old *Engine, why string) {
	h.replace(old, func() (*Engine, error) {
		h.Log.Error("control state has diverged, refetching it from the leader; samples are not affected", "why", why, "quarantined", raftdir.QuarantineDir(h.Dir()))
		if err := old.Close(); err != nil {
			h.Log.Error("stopping raft failed", "err", err)
		}
		// First persist the current revision as the lowest that may be published, so that after a
		// crash the node does not serve an older state than before.
		if err := raftdir.WriteFloor(h.Dir(), h.FSM.State().Revision()); err != nil {
			return nil, err
		}
		if err := raftdir.Quarantine(h.Dir()); err != nil {
			return nil, err
		}
		return h.StartAnew(why)
	})
}

// StartAnew starts Raft with an empty log. The old state is served until the cluster has sent
// a newer one.
func (h *Host) StartAnew(why string) (*Engine, error) {
	store, err := h.OpenStore()
	if err != nil {
		return nil, err
	}
	h.FSM.BeginAnew(store, why)
	e, err := h.RunRaft(store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return e, nil
}
