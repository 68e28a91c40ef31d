package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/raftdir"
)

// raftHost starts Raft on this node's disk, and replaces an instance that is stuck or
// whose log is wrong, without a restart of the process.
type raftHost struct {
	*base
	clock *clusterClock
	crew  *taskGroup
	// forming serialises a replacement with what else starts and stops Raft.
	forming *sync.Mutex
	// loops starts what runs for as long as an engine does.
	loops func(*engine)

	generation *generation.Directory
	// asked says that the other voters had the time to say what they know of this node's log.
	asked atomic.Bool

	restarts atomic.Int64 // because a transfer did not end
	// diverged is what the leader last said is wrong with this node's state; "" or nil:
	// nothing.
	diverged atomic.Pointer[string]
}

func (h *raftHost) startLoops(e *engine) { h.loops(e) }

// startEngine opens the disk, publishes the state that was served from it before, and starts
// Raft. With an empty directory this is a server that waits for a leader's call.
func (h *raftHost) startEngine() (*engine, error) {
	store, err := raftdir.Open(h.raftDir(), raftdir.NewLogger(h.log))
	if err != nil {
		return nil, err
	}
	st, err := store.ReplayRecorded(h.fsm.versions, h.fsm.step)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("restore the control state: %w", err), store.Close())
	}
	h.fsm.Begin(st, store)
	if st.Revision() > 0 {
		h.log.Info("control state restored", "revision", st.Revision(), "members", len(st.Members()), "tenants", st.TenantCount())
	}
	e, err := h.runRaft(store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return e, nil
}

// runRaft starts Raft on an open disk.
func (h *raftHost) runRaft(store *raftdir.Store) (*engine, error) {
	number, err := readServerNumber(h.raftPath("server"))
	if err != nil {
		return nil, err
	}
	e := &engine{
		store: store,
		fsm:   h.fsm,
		local: raftdir.ServerID(h.cfg.Name, h.cfg.StoreID[:], number),
		began: time.Now(),
		clock: h.clock.Now,

		outdated: h.generation.Outdated,
	}
	e.wire = newTransport(h.cfg.Door, e.local, h.mayTalk, h.log)
	e.ctx, e.end = context.WithCancel(h.ctx)
	if e.raft, err = raft.NewRaft(raftConfig(h.cfg.Timing, e.local, h.log), h.fsm, store.Logs, store.Logs, store.Snapshots, e.wire); err != nil {
		e.end()
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), e.wire.Close())
	}
	e.wire.raft.Store(e.raft)
	return e, nil
}

func raftConfig(t Timing, local raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = local
	c.HeartbeatTimeout = t.Heartbeat
	c.ElectionTimeout = t.Election
	c.LeaderLeaseTimeout = t.Lease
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
func (h *raftHost) mayTalk() error {
	if why := h.generation.Outdated(); why != "" {
		return errors.New(why)
	}
	if !h.asked.Load() {
		return errors.New("this node asks the others first what they know of it")
	}
	return nil
}

// restart replaces a Raft instance that refuses every change, on the same disk. The
// state stays published meanwhile.
func (h *raftHost) restart(old *engine) {
	h.replace(old, func() (*engine, error) {
		h.restarts.Add(1)
		h.log.Error("leadership transfer does not end: raft is started anew", "after", h.cfg.Timing.Patience)
		if err := old.halt(); err != nil {
			h.log.Error("stop raft", "err", err)
		}
		return h.runRaft(old.store)
	})
}

// replace puts the engine that start makes in the place of another, unless that was replaced
// already.
func (h *raftHost) replace(old *engine, start func() (*engine, error)) {
	h.forming.Lock()
	defer h.forming.Unlock()
	if h.ctx.Err() != nil || h.engine.Load() != old {
		return
	}
	e, err := start()
	if err != nil {
		// State and samples are served on; changes need a restart.
		h.log.Error("raft cannot be started anew: restart this node", "err", err)
		return
	}
	h.engine.Store(e)
	h.startLoops(e)
}

// judged takes what the leader says is wrong with this node's state, "" for nothing,
// and has a wrong state fetched anew.
func (h *raftHost) judged(e *engine, why string) {
	h.diverged.Store(&why)
	if why == "" || h.fsm.Doubted() != "" || !h.hasNoVote(e) {
		return
	}
	h.crew.Go(func() { h.fetchAnew(e, why) })
}

// doubt is why the state that this node has is not the cluster's, as far as it knows;
// "": it is.
func (h *raftHost) doubt() string {
	if e := h.engine.Load(); e != nil && e.leads() {
		return h.fsm.Doubted() // what another leader said of it is over
	}
	return cmp.Or(h.fsm.Doubted(), textOf(h.diverged.Load()))
}

// hasNoVote says whether it is committed that this node does not vote. A voter
// must not lose its log: the others count on it.
func (h *raftHost) hasNoVote(e *engine) bool {
	for _, servers := range [][]raft.Server{h.fsm.Configuration().Servers, e.servers()} {
		if !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == e.local && s.Suffrage == raft.Nonvoter }) {
			return false
		}
	}
	return true
}

// fetchAnew drops this node's part of the log and has the leader send it again, from
// a snapshot or the beginning. Samples are not touched, and the state that was
// served by so far is served by until a whole one is there. What is dropped is
// quarantined once, so that somebody can find out what has happened.
func (h *raftHost) fetchAnew(old *engine, why string) {
	h.replace(old, func() (*engine, error) {
		h.log.Error("the control state of this node is wrong and is fetched anew from the leader; samples are not touched", "why", why, "quarantined", raftdir.QuarantineDir(h.raftDir()))
		if err := old.Close(); err != nil {
			h.log.Error("stop raft", "err", err)
		}
		// The floor is written first: a crash after that must not publish anything older than
		// what was served by.
		if err := raftdir.WriteFloor(h.raftDir(), h.fsm.State().Revision()); err != nil {
			return nil, err
		}
		if err := raftdir.Quarantine(h.raftDir()); err != nil {
			return nil, err
		}
		return h.startAnew(why)
	})
}

// startAnew starts Raft with an empty log. The old state is served until the cluster has sent
// a newer one.
func (h *raftHost) startAnew(why string) (*engine, error) {
	store, err := raftdir.Open(h.raftDir(), raftdir.NewLogger(h.log))
	if err != nil {
		return nil, err
	}
	h.fsm.BeginAnew(store, why)
	e, err := h.runRaft(store)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return e, nil
}

// keptBaks is how many raft directories that were given up a node keeps: each is
// some snapshots large, and may hold old keys.
const keptBaks = 3

// bakNames matches the folders that a node may delete; one of another name is
// somebody's own.
var bakNames = regexp.MustCompile(`^raft\.bak-\d{8}T\d{6}Z$`)

// bakName is the name that a raft directory gets when it is given up.
func bakName(now time.Time) string { return "raft.bak-" + now.UTC().Format("20060102T150405Z") }

// bakPath is where to move a raft directory that is given up now. A name that is taken,
// by one of the same second, is left alone.
func bakPath(dir string, now time.Time) string {
	for {
		path := filepath.Join(dir, bakName(now))
		if _, err := os.Lstat(path); err != nil {
			return path
		}
		now = now.Add(time.Second)
	}
}

// dropOldBaks removes all but the newest raft directories that were given up.
func dropOldBaks(dir string) error {
	entries, err := os.ReadDir(dir) // by name, and so by age
	if err != nil {
		return fmt.Errorf("look for control state that was kept: %w", err)
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && bakNames.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	slices.Sort(names)
	var errs []error
	for _, name := range names[:max(len(names)-keptBaks, 0)] {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}

// tidyBaks drops old raft directories and logs if that fails.
func (h *raftHost) tidyBaks() {
	if err := dropOldBaks(h.cfg.Dir); err != nil {
		h.log.Warn("old control state cannot be dropped: delete it", "dir", filepath.Join(h.cfg.Dir, "raft.bak-*"), "err", err)
	}
}
