package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/cluster/links"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Node is this process's membership in a cluster. It starts, connects and stops its components.
// Each component owns its data and has its own package or file.
//
//	New ── Open ─┬─ no cluster yet ─────────── Init or Join ─┐
//	             └─ has a certificate: serves its state, ────┴─ Run ── Close
//	                with or without a leader
type Node struct {
	// Formation provides Init, Join and Recover.
	*entry.Formation

	cfg        Config
	log        *slog.Logger
	ctx        context.Context // canceled when the node is closed
	end        context.CancelFunc
	goroutines timing.Group
	once       sync.Once
	close      error

	// Components that store and change the control state.
	fsm       *consensus.FSM
	raft      *consensus.Host
	proposals *proposals
	disk      *consensus.Disk
	watchdog  *consensus.Watchdog
	schedule  *backup.Schedule

	// Components that track the members.
	members    *roster.Members
	sightings  *roster.Sightings
	contacts   *roster.Contacts // reports that members sent to this node
	view       *roster.View     // member health from the leader's responses
	clock      *roster.Clock
	finder     roster.LeaderFinder
	heartbeats *heartbeats
	reports    *reporter
	links      *links.Monitor

	// Components for this node's duties as a member and as the leader.
	generation *generation.Directory
	certs      *certs.Keeper
	joins      *entry.Service
	gather     func(*consensus.Engine) *leader.Facts
	transfers  *leader.Transfers
	tasks      *leader.Tasks

	reporting timing.Notifier // notified when there is new information to report to the leader
	rounds    timing.Notifier // notified to trigger a round of the leader's tasks

	collectors []prometheus.Collector
	// process is a random ID of this process, which lets the leader detect a restart.
	process uint64
}

// clockFile is the file in Raft's directory that stores the cluster time across restarts.
const clockFile = "clock.json"

// New creates a Node. It starts no goroutines and does not access the disk.
func New(cfg Config) (*Node, error) {
	switch {
	case cfg.Dir == "":
		return nil, errors.New("cluster: no data directory")
	case !state.ValidName(cfg.Name):
		return nil, fmt.Errorf("invalid node name %s: want at most 63 letters, digits, '.', '_' or '-', starting with a letter or a digit", state.Quote(cfg.Name))
	case cfg.Door == nil:
		return nil, errors.New("cluster: no member port")
	case cfg.Advertise == nil:
		return nil, errors.New("cluster: no address to advertise")
	case cfg.StoreID == [16]byte{}:
		return nil, errors.New("cluster: no store ID")
	}
	n := &Node{
		cfg:       cfg.withDefaults(),
		reporting: timing.NewNotifier(),
		rounds:    timing.NewNotifier(),
		process:   rand.Uint64() | 1, // never 0, because the process ID 0 means "unknown"
	}
	n.log = n.cfg.Log
	n.ctx, n.end = context.WithCancel(context.Background())
	n.assemble()
	n.fsm.Watch(n.follow)
	n.fsm.Watch(n.tasks.Follow)
	n.collectors = collectorsOf(n)
	if err := register(n.cfg.Reg, n.collectors); err != nil {
		n.end()
		return nil, err
	}
	return n, nil
}

// assemble creates the node's components and wires them together.
func (n *Node) assemble() {
	name, t, log, door := n.cfg.Name, n.cfg.Timing, n.log, n.cfg.Door
	n.generation = n.newGeneration()
	n.fsm = consensus.NewFSM(n.ctx, log, func() { n.reporting.Notify(); n.rounds.Notify() })
	n.sightings, n.contacts, n.view = roster.NewSightings(), roster.NewContacts(t.Fresh), &roster.View{Fresh: t.Fresh}
	n.clock = &roster.Clock{Own: n.cfg.Clock, FSM: n.fsm, Voters: n.voterCount, Contacts: n.contacts, Timing: t}
	n.raft = &consensus.Host{
		Name: name, DataDir: n.cfg.Dir, StoreID: n.cfg.StoreID, Timing: t, Log: log, Door: door, FSM: n.fsm,
		Ctx: n.ctx, Crew: &n.goroutines, Now: n.clock.Now, Outdated: n.generation.Outdated, Loops: n.startLoops,
	}
	n.disk = consensus.NewDisk(n.raft.Dir(), n.cfg.Ballast)
	n.watchdog = &consensus.Watchdog{Dir: n.raft.Dir(), Log: log}
	n.finder = roster.LeaderFinder{Name: name, Timing: t, Door: door, Raft: n.raft, View: n.view, Crew: &n.goroutines}
	n.members = &roster.Members{Name: name, StoreID: n.cfg.StoreID, Advertise: n.cfg.Advertise, Timing: t, Log: log, Door: door, Raft: n.raft, Sightings: n.sightings}
	n.certs = &certs.Keeper{
		Name: name, Timing: t, Log: log, Door: door, Raft: n.raft, Members: n.members, Contacts: n.contacts, Healths: n.Health,
		Clock: n.clock, Finder: n.finder, Report: n.reporting, Recheck: timing.NewNotifier(),
	}
	n.joins = &entry.Service{Name: name, Version: n.cfg.Version, Timing: t, Log: log, Door: door, Raft: n.raft, Members: n.members, Certs: n.certs, Cluster: n}
	n.Formation = &entry.Formation{
		Name: name, DataDir: n.cfg.Dir, Version: n.cfg.Version, StoreID: n.cfg.StoreID, Member: n.cfg.member, Timing: t, Log: log, Door: door,
		Raft: n.raft, Members: n.members, Certs: n.certs, Generation: n.generation, NewestSample: n.cfg.NewestSample,
		InitialNetworks: n.cfg.InitialNetworks,
	}
	n.schedule = backup.NewSchedule(filepath.Join(n.cfg.Dir, "snapshots"), n.cfg.Snapshots, func(w io.Writer) error {
		_, err := n.WriteSnapshot(n.ctx, w, true)
		return err
	}, func() (string, bool) {
		leader, known := n.Leader()
		return n.State().Cluster().GetId(), known && leader == n.cfg.Name && !n.State().IsHeld()
	}, n.log)
	n.links = n.newLinks()
	n.reports = &reporter{
		cfg: &n.cfg, raft: n.raft, process: n.process, disk: n.disk, schedule: n.schedule, stall: n.diskStall, links: n.links,
		members: n.members, certs: n.certs, problems: n.Problems, generation: n.generation,
	}
	observer := &leader.Observer{Name: name, Process: n.process, Timing: t, FSM: n.fsm, Contacts: n.contacts, Clock: n.clock, Sightings: n.sightings}
	n.gather = observer.Gather
	n.heartbeats = &heartbeats{
		cfg: &n.cfg, log: log, raft: n.raft, contacts: n.contacts, view: n.view, clock: n.clock, demand: newDemand(t), links: n.links,
		reports: n.reports, finder: n.finder, gather: n.gather, members: n.members, due: n.reporting, work: n.rounds, generation: n.generation,
	}
	n.proposals = &proposals{
		cfg: &n.cfg, log: log, raft: n.raft, contacts: n.contacts, finder: n.finder, gather: n.gather, members: n.members, certs: n.certs,
		guard:   &leader.Guard{Name: name, Raft: n.raft, Disk: n.disk, Clock: n.clock, Gather: n.gather},
		settled: n.generation.Settled, reportHere: n.heartbeats.reportLocally, noLeader: n.noLeader, cannotElect: n.cannotElect,
	}
	n.proposals.barriers = &consensus.ReadPoints{Run: n.proposals.readPoint, Spawn: n.goroutines.Go}
	n.transfers = &leader.Transfers{Name: name, Timing: t, Log: log, Raft: n.raft, Finder: n.finder, Gather: n.gather, NoLeader: n.noLeader}
	n.tasks = &leader.Tasks{
		Name: name, Timing: t, Log: log, Raft: n.raft, Disk: n.disk, Barriers: n.proposals.barriers, Observer: observer, Transfers: n.transfers,
		Certs: n.certs, Metrics: leader.NewMetrics(), Report: n.heartbeats.reportLocally, Rounds: n.rounds,
		UpgradeNetworks: n.cfg.UpgradeNetworks,
	}
}

// voterCount returns the number of Raft voters, or the number of members while Raft is not running.
func (n *Node) voterCount() (voters int) {
	e := n.raft.Engine()
	if e == nil {
		return len(n.State().Members())
	}
	for _, votes := range e.Voters() {
		if votes {
			voters++
		}
	}
	return voters
}

// newGeneration creates the rollback detector for this node's data directory and wires its
// callbacks.
func (n *Node) newGeneration() *generation.Directory {
	return generation.New(generation.Config{
		Dir: n.cfg.Dir, StoreID: n.cfg.StoreID, Process: n.process, Fresh: n.cfg.Timing.Fresh, Silence: n.cfg.Timing.Silence, Log: n.log,
		DeclareGap: func(since, until time.Time) error {
			if local, ok := n.cfg.Local.(GapDeclarer); ok {
				return local.DeclareGap(since, until)
			}
			return nil
		},
		FellBack: func() {
			if e := n.raft.Engine(); e != nil {
				e.Disconnect() // a rolled-back log and vote must not take part in Raft
			}
		},
		Refuse: func(by string) {
			n.members.Dismiss(&clusterpb.Dismissal{
				Kind: clusterpb.Dismissal_COPIED, Node: n.cfg.Name, Cluster: n.State().Cluster().GetName(), TimeMs: time.Now().UnixMilli(),
			}, by)
		},
	})
}

// startLoops starts the background loops that run for the lifetime of a Raft engine.
func (n *Node) startLoops(e *consensus.Engine) {
	t := n.cfg.Timing
	e.Go(func(ctx context.Context) { n.heartbeats.run(ctx, e) })
	e.Go(func(ctx context.Context) {
		timing.Every(ctx, t.Report, func() {
			if len(n.State().Members()) > 1 { // the generation counter reveals a rollback only if a peer records it, so a single node does not advance it
				n.generation.Rise(time.Now())
			}
		})
	})
	e.Go(func(ctx context.Context) { n.tasks.Run(ctx, e) })
	e.Go(func(ctx context.Context) { n.members.Seek(ctx, n.Leader) })
	e.Go(n.proposals.keepAddress)
	e.Go(func(ctx context.Context) { n.ReportFormerState(ctx, n) })
	e.Go(func(ctx context.Context) { n.disk.Run(ctx, t.Report, n.log) })
	e.Go(func(ctx context.Context) { consensus.SuspectLeader(ctx, e, t.Heartbeat, n.log) })
	e.Go(func(ctx context.Context) { n.watchdog.Run(ctx, e, t.Report, t.Patience) })
	e.Go(func(ctx context.Context) { n.sightings.SaveRegularly(ctx, n.raft.Path("seen.json"), n.log) })
	e.Go(func(ctx context.Context) { n.clock.SaveRegularly(ctx, n.raft.Path(clockFile), n.log) })
}

// Open restores the state that this node had when it stopped and resumes its cluster membership, if
// any. It does not wait for a leader or any other node.
func (n *Node) Open(ctx context.Context) error {
	n.raft.Lock()
	defer n.raft.Unlock()
	if err := errors.Join(n.certs.Open(n.cfg.Dir), n.members.Open(n.cfg.Hints)); err != nil {
		return err
	}
	n.generation.Open()
	n.clock.Load(n.raft.Path(clockFile), n.log)
	if err := n.Dismissal(); err != nil {
		n.log.Error("node is no longer a cluster member: " + err.Error())
	}
	n.cfg.Door.SetMembers(n.members.Authorize)
	if err := n.Resume(ctx); err != nil {
		return err
	}
	n.joins.Start(&n.goroutines)
	n.schedule.Created = n.createdAt
	n.goroutines.Go(func() { n.schedule.Run(n.ctx, n.clock.DeletionTime) })
	n.goroutines.Go(func() { n.links.Run(n.ctx, currentRaft{n.raft}) })
	n.goroutines.Go(func() { n.certs.Run(n.ctx) })
	return nil
}

// ReleaseBallast deletes the file that reserves disk space for Raft if the disk is full, so that the
// node can write the files that it needs to start. It may be called before Open.
func (n *Node) ReleaseBallast() {
	if !n.disk.Low() {
		return
	}
	if err := n.disk.Tend(); err != nil {
		n.log.Error("raft disk check failed", "err", err)
	}
}

// Run blocks until ctx is done or the node is closed. When ctx is done, a leader transfers
// leadership so that the cluster need not wait for an election.
func (n *Node) Run(ctx context.Context) error {
	select {
	case <-n.ctx.Done():
		return nil
	case <-ctx.Done():
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*n.cfg.Timing.Election)
	defer cancel()
	if err := n.TransferLeadership(ctx, ""); err != nil && !errors.Is(err, consensus.ErrNotLeader) {
		n.log.Info("leadership not transferred before shutdown", "err", err)
	}
	return nil
}

// Close stops the node immediately, without transferring leadership. It may be called more than
// once, and does not close the door.
func (n *Node) Close() error {
	n.once.Do(func() {
		n.end()
		n.raft.Lock()
		n.joins.Stop()
		n.close = n.raft.Stop()
		n.raft.Unlock()
		n.goroutines.Close()
		n.close = errors.Join(n.close, n.generation.Close())
		unregister(n.cfg.Reg, n.collectors)
	})
	return n.close
}

// OnChange calls f immediately with the current state, and then for each change, in order, before
// the revision counts as applied. f must return quickly and must not call Propose, Barrier or
// OnChange.
func (n *Node) OnChange(f func(consensus.Change)) { n.fsm.Watch(f) }

// follow is called for each control state change. It propagates CA and membership changes to the
// node's components.
func (n *Node) follow(c consensus.Change) {
	if c.Old.Cluster() == nil || !bytes.Equal(c.Old.Cluster().GetCaCertificates(), c.New.Cluster().GetCaCertificates()) {
		n.certs.Recheck.Notify()
	}
	if !c.Keys.Members || c.New.Cluster() == nil {
		return
	}
	n.members.Follow(c.New)
}

// RegisterControl registers the control service on the member port's gRPC server.
func (n *Node) RegisterControl(s grpc.ServiceRegistrar) {
	clusterpb.RegisterControlServer(s, &control{node: n})
}
