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

// Host starts Raft on this node's disk, and replaces an instance that is stuck or
// whose log is wrong, without a restart of the process.
type Host struct {
	// Mutex is held by whoever starts, replaces or stops Raft.
	sync.Mutex

	Name, DataDir string
	StoreID       [16]byte
	Timing        timing.Timing
	Log           *slog.Logger
	Door          *door.Door
	FSM           *FSM
	// Ctx ends when the node is closed, which then waits for Crew.
	Ctx  context.Context
	Crew *timing.Group
	// Now is the cluster's time, which changes are stamped with.
	Now func() time.Time
	// Outdated is why this node's log does not count; "": it does.
	Outdated func() string
	// Loops starts what runs for as long as an engine does.
	Loops func(*Engine)

	engine atomic.Pointer[Engine]
	// asked says that the other voters had the time to say what they know of this node's log.
	asked    atomic.Bool
	restarts atomic.Int64
	diverged atomic.Pointer[string]
}

// State is the control state at this node's revision. It is never nil and never goes backwards.
func (h *Host) State() *state.State { return h.FSM.State() }

// Engine is the Raft that runs; nil while this node belongs to no cluster.
func (h *Host) Engine() *Engine { return h.engine.Load() }

// Running is the Raft that runs, or why there is none.
func (h *Host) Running() (*Engine, error) {
	switch e := h.Engine(); {
	case e != nil:
		return e, nil
	case h.Ctx.Err() != nil:
		return nil, ErrClosed
	}
	return nil, state.ErrNoCluster
}

// Use makes an engine the one that runs, and starts its loops.
func (h *Host) Use(e *Engine) {
	h.engine.Store(e)
	h.Loops(e)
}

// Stop closes the engine that runs, if there is one.
func (h *Host) Stop() error {
	if e := h.engine.Swap(nil); e != nil {
		return e.Close()
	}
	return nil
}

// Dir is Raft's directory.
func (h *Host) Dir() string { return h.Path("") }

// Path is that of a file in Raft's directory.
func (h *Host) Path(name string) string { return filepath.Join(h.DataDir, "raft", name) }

// OpenStore opens what Raft has on disk.
func (h *Host) OpenStore() (*raftdir.Store, error) {
	return raftdir.Open(h.Dir(), raftdir.NewLogger(h.Log))
}

// retryPause is how long a request waits before it looks for a leader again.
const retryPause = 50 * time.Millisecond

// Pause waits before the next attempt; it fails when the request or the node ends.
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

// AllowTalk lets Raft talk to others, once the voters had the time to say what they know of this node's log.
func (h *Host) AllowTalk() { h.asked.Store(true) }

// Restarts is how often Raft was started anew because a transfer did not end.
func (h *Host) Restarts() int64 { return h.restarts.Load() }

// Diverged is what the leader last said is wrong with this node's state; "": nothing.
func (h *Host) Diverged() string { return textOf(h.diverged.Load()) }

// StartEngine opens the disk, publishes the state that was served from it before, and starts
// Raft. With an empty directory this is a server that waits for a leader's call.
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

// RunRaft starts Raft on an open disk.
func (h *Host) RunRaft(store *raftdir.Store) (*Engine, error) {
	number, err := readServerNumber(h.Path("server"))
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
	e.wire = newTransport(h.Door, e.Local, h.mayTalk, h.Log)
	e.wire.timing = h.Timing
	e.ctx, e.end = context.WithCancel(h.Ctx)
	if e.Raft, err = raft.NewRaft(raftConfig(h.Timing, e.Local, h.Log), h.FSM, store.Logs, store.Logs, store.Snapshots, e.wire); err != nil {
		e.end()
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), e.wire.Close())
	}
	e.wire.raft.Store(e.Raft)
	e.Go(e.wire.closeUnused)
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
	// A removed node goes on serving its status: it can say why it is out.
	c.ShutdownOnRemove = false
	c.NoSnapshotRestoreOnStart = false
	c.NoLegacyTelemetry = true
	c.Logger = raftdir.NewLogger(log)
	return c
}

// mayTalk returns why Raft must not exchange messages with others; nil: it may.
func (h *Host) mayTalk() error {
	if why := h.Outdated(); why != "" {
		return errors.New(why)
	}
	if !h.asked.Load() {
		return errors.New("this node asks the others first what they know of it")
	}
	return nil
}

// RestartIfStuck starts Raft anew if it has refused every change for too long, because a leadership
// transfer does not end.
func (h *Host) RestartIfStuck(ctx context.Context, e *Engine) {
	if e.stuck.Load() == 0 {
		return
	}
	if _, err := e.Barrier(ctx); err != nil && e.isStuck(time.Now(), h.Timing.Patience) {
		h.Crew.Go(func() { h.Restart(e) })
	}
}

// Restart replaces a Raft instance that refuses every change, on the same disk. The
// state stays published meanwhile.
func (h *Host) Restart(old *Engine) {
	h.replace(old, func() (*Engine, error) {
		h.restarts.Add(1)
		h.Log.Error("leadership transfer does not end: raft is started anew", "after", h.Timing.Patience)
		if err := old.halt(); err != nil {
			h.Log.Error("stop raft", "err", err)
		}
		return h.RunRaft(old.Store)
	})
}

// replace puts the engine that start makes in the place of another, unless that was replaced
// already.
func (h *Host) replace(old *Engine, start func() (*Engine, error)) {
	h.Lock()
	defer h.Unlock()
	if h.Ctx.Err() != nil || h.engine.Load() != old {
		return
	}
	e, err := start()
	if err != nil {
		// State and samples are served on; changes need a restart.
		h.Log.Error("raft cannot be started anew: restart this node", "err", err)
		return
	}
	h.Use(e)
}

// Judged takes what the leader says is wrong with this node's state, "" for nothing,
// and has a wrong state fetched anew.
func (h *Host) Judged(e *Engine, why string) {
	h.diverged.Store(&why)
	if why == "" || h.FSM.Doubted() != "" || !h.hasNoVote(e) {
		return
	}
	h.Crew.Go(func() { h.FetchAnew(e, why) })
}

// Doubt is why the state that this node has is not the cluster's, as far as it knows;
// "": it is.
func (h *Host) Doubt() string {
	if e := h.engine.Load(); e != nil && e.Leads() {
		return h.FSM.Doubted() // what another leader said of it is over
	}
	return cmp.Or(h.FSM.Doubted(), h.Diverged())
}

// hasNoVote says whether it is committed that this node does not vote. A voter
// must not lose its log: the others count on it.
func (h *Host) hasNoVote(e *Engine) bool {
	for _, servers := range [][]raft.Server{h.FSM.Configuration().Servers, e.Servers()} {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == e.Local && s.Suffrage == raft.Nonvoter }) {
			return false
		}
	}
	return true
}

// FetchAnew drops this node's part of the log and has the leader send it again, from
// a snapshot or the beginning. Samples are not touched, and the state that was
// served by so far is served by until a whole one is there. What is dropped is
// quarantined once, so that somebody can find out what has happened.
func (h *Host) FetchAnew(old *Engine, why string) {
	h.replace(old, func() (*Engine, error) {
		h.Log.Error("the control state of this node is wrong and is fetched anew from the leader; samples are not touched", "why", why, "quarantined", raftdir.QuarantineDir(h.Dir()))
		if err := old.Close(); err != nil {
			h.Log.Error("stop raft", "err", err)
		}
		// The floor is written first: a crash after that must not publish anything older than
		// what was served by.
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
