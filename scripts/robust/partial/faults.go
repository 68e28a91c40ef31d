package partial

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// The bounds, measured from the start of a fault.
const (
	linkElectionBound = 20 * time.Second
	diskElectionBound = 30 * time.Second
	countedBound      = 25 * time.Second
	unreadyBound      = 35 * time.Second
	servingBound      = 45 * time.Second
)

const (
	faultTime        = 55 * time.Second
	lossTime         = 90 * time.Second // long enough for a node to leave the load balancer and return
	silentQueryBound = 3 * time.Second
	stallTime        = 5 * time.Second
	roundTrip        = 150 * time.Millisecond
	overloadCores    = 0.15
)

// effect is the reaction that a fault requires.
type effect int

const (
	// harmless faults must cause no election and no unready node.
	harmless effect = iota
	// degraded nodes may stay ready if they serve their requests.
	degraded
	// lost nodes have no contact with any member. They must count as failed, and become unready.
	lost
	// impaired nodes are like lost nodes, but the status must also name the disk or the link.
	impaired
)

type step func(*trial, context.Context) error

// Fault is a way to break links or disks, with the promises that apply.
type Fault struct {
	name     string
	onLeader bool
	effect   effect
	// prepare runs before the fault, begin starts it, and it lasts at least until during returns. Each may be nil.
	prepare, begin, during step
	minTime                time.Duration
	// electionBound is the time in which an affected leader must be replaced, or 0.
	electionBound time.Duration
	// queryBound limits every query on the other nodes if the fault is on a follower, or is 0.
	queryBound time.Duration
	// mayRecover allows the node to become ready again during the fault.
	mayRecover bool
	// mayFail lists the kinds of requests that no node can be expected to serve.
	mayFail []string
}

func allFaults() (all []Fault) {
	for _, f := range []Fault{
		{name: "disk", effect: impaired, begin: (*trial).hangDisk, electionBound: diskElectionBound},
		{name: "disk-change", effect: impaired, begin: (*trial).hangDisk, during: (*trial).changeAtOnce, electionBound: diskElectionBound},
		{name: "port", effect: impaired, prepare: (*trial).createToken, begin: (*trial).closePort, during: (*trial).revokeAfterElection, electionBound: linkElectionBound},
		{name: "cut", effect: impaired, begin: (*trial).cutLink},
		{name: "isolated", effect: lost, begin: (*trial).isolate, electionBound: linkElectionBound},
		{name: "silent", effect: lost, begin: (*trial).silence, electionBound: linkElectionBound, queryBound: silentQueryBound},
		{name: "slow", effect: degraded, prepare: (*trial).createToken, begin: (*trial).throttle, during: (*trial).deployLargeRules, mayRecover: true},
		{name: "loss", effect: degraded, begin: (*trial).losePackets, minTime: lossTime},
		{name: "distant", effect: harmless, begin: (*trial).delay},
	} {
		onLeader := f
		onLeader.name += "-leader"
		onLeader.onLeader = true
		onLeader.queryBound = 0
		f.name += "-follower"
		f.electionBound = 0
		all = append(all, f, onLeader)
	}
	return append(all,
		Fault{name: "stalls", effect: harmless, during: (*trial).stallDisks},
		Fault{name: "all-disks", effect: harmless, begin: (*trial).hangAllDisks, mayFail: []string{kindWrite}},
		Fault{name: "cpu", effect: harmless, during: (*trial).overload, mayFail: []string{kindWrite, kindQuery}},
	)
}

// Names returns the names of all faults.
func Names() (names []string) {
	for _, f := range allFaults() {
		names = append(names, f.name)
	}
	return names
}

// Select returns the faults in a comma-separated list of names, or all faults if the list is empty.
func Select(list string) ([]Fault, error) {
	if list == "" {
		return allFaults(), nil
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(Names(), name) {
			return nil, fmt.Errorf("unknown fault %q: choose from %s", name, strings.Join(Names(), ","))
		}
	}
	return slices.DeleteFunc(allFaults(), func(f Fault) bool { return !slices.Contains(names, f.name) }), nil
}

func (t *trial) hangDisk(ctx context.Context) error {
	t.hungDisk = true
	return t.freeze(ctx, t.victim)
}

func (t *trial) hangAllDisks(ctx context.Context) error { return t.freeze(ctx, t.Fleet.Nodes...) }

func (t *trial) freeze(ctx context.Context, nodes ...*fleet.Node) error {
	for _, n := range nodes {
		if err := t.network.Freeze(ctx, n.Dir); err != nil {
			return err
		}
	}
	return nil
}

// stallDisks stalls all disks, the leader's disk and a follower's disk in turn, twice.
func (t *trial) stallDisks(ctx context.Context) error {
	for _, nodes := range slices.Repeat([][]*fleet.Node{t.Fleet.Nodes, {t.leader}, {t.victim}}, 2) {
		if err := t.freeze(ctx, nodes...); err != nil {
			return err
		}
		if err := fleet.Rest(ctx, stallTime); err != nil {
			return err
		}
		if err := t.network.Mend(); err != nil {
			return err
		}
		if err := fleet.Rest(ctx, stallTime/2); err != nil {
			return err
		}
	}
	return nil
}

func (t *trial) closePort(ctx context.Context) error {
	return t.network.Drop(ctx, fmt.Sprintf("ip daddr %s tcp dport %d", t.victim.Host, fleet.UsualPorts.Peer))
}

// cutLink separates the victim from one follower. The cluster may count either end as failed.
func (t *trial) cutLink(ctx context.Context) error {
	t.affected = append(t.affected, t.follower)
	return t.cutFrom(ctx, t.follower)
}

func (t *trial) isolate(ctx context.Context) error {
	return t.cutFrom(ctx, t.Fleet.Others(t.victim)...)
}

func (t *trial) cutFrom(ctx context.Context, peers ...*fleet.Node) error {
	var matches []string
	for _, peer := range peers {
		matches = append(matches, "ip saddr "+t.victim.Host+" ip daddr "+peer.Host, "ip saddr "+peer.Host+" ip daddr "+t.victim.Host)
	}
	return t.network.Drop(ctx, matches...)
}

func (t *trial) silence(ctx context.Context) error {
	return t.network.Drop(ctx, "ip saddr "+t.victim.Host, "ip daddr "+t.victim.Host)
}

func (t *trial) losePackets(ctx context.Context) error {
	const share = " numgen random mod 100 < 20"
	return t.network.Drop(ctx, "ip saddr "+t.victim.Host+share, "ip daddr "+t.victim.Host+share)
}

func (t *trial) throttle(ctx context.Context) error { return t.network.Throttle(ctx, t.victim.Name, 5) }

func (t *trial) delay(ctx context.Context) error {
	return t.network.Delay(ctx, t.victim.Host, roundTrip/2)
}

// overload gives the nodes a small CPU quota, while a second tenant sends as fast as they respond.
func (t *trial) overload(ctx context.Context) (err error) {
	if t.flood, err = t.newLoad(floodTenant); err != nil {
		return err
	}
	defer t.flood.Close()
	ctx, cancel := context.WithTimeout(ctx, t.duration()+healTimeout)
	defer cancel()
	stop := t.flood.Open(ctx, 0, 0)
	defer stop()
	defer func() { err = errors.Join(err, t.Fleet.LiftCPULimit()) }()
	if err := t.Fleet.LimitCPU(overloadCores); err != nil {
		return err
	}
	return t.waitUntil(ctx, t.duration())
}
