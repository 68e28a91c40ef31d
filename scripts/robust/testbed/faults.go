package testbed

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Fault is a way in which a node fails until the outage is mended.
type Fault struct {
	Name string
	Do   func(*Run, *fleet.Node) *Outage
}

// The faults of a node. Mute loses what it sends, Deafen what it should receive, Isolate both.
// Pair loses all messages between it and one other node, OneWay only those that it sends there.
var (
	Kill    = Fault{"kill", (*Run).Kill}
	Freeze  = Fault{"freeze", (*Run).Freeze}
	Isolate = Fault{"isolate", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, true, true) }}
	Mute    = Fault{"mute", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, true, false) }}
	Deafen  = Fault{"deafen", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, false, true) }}
	Pair    = Fault{"disconnect from one other", func(r *Run, n *fleet.Node) *Outage {
		return r.Cut([]*fleet.Node{n}, []*fleet.Node{r.SomeNode(n)}, true, true)
	}}
	OneWay = Fault{"mute towards one other", func(r *Run, n *fleet.Node) *Outage {
		return r.Cut([]*fleet.Node{n}, []*fleet.Node{r.SomeNode(n)}, true, false)
	}}
)

// Outage is a time in which nodes do not run or stand still, or, if there are peers, in which
// messages between them and the peers are lost.
type Outage struct {
	// Broken says that healing closes the connections that were cut, as a firewall does that has
	// forgotten them. By chance it is so or not.
	Broken bool

	nodes, peers []*fleet.Node
	begin, end   time.Time // zero end: it goes on
	frozen       time.Time // since when the nodes stand still, if they do
	mend         func(context.Context) error
}

// Outage notes that a node may fail from now on, until it is started again.
func (r *Run) Outage(n *fleet.Node) *Outage {
	return r.note(&Outage{nodes: []*fleet.Node{n}, mend: n.Start})
}

// Kill kills a node, until it is started again.
func (r *Run) Kill(n *fleet.Node) *Outage {
	o := r.Outage(n)
	n.Kill()
	return o
}

// Freeze stops a process, like a stalled machine: its connections stay open, and it resumes with
// its old state.
func (r *Run) Freeze(n *fleet.Node) *Outage {
	o := r.note(&Outage{nodes: []*fleet.Node{n}, mend: func(context.Context) error {
		n.Thaw()
		return nil
	}})
	n.Freeze()
	r.mu.Lock()
	defer r.mu.Unlock()
	o.frozen = time.Now() // what began before may still have been served at once
	return o
}

// Cut disconnects these nodes from those. out and in are the directions that are cut, as seen
// from these. Mending it heals all links.
func (r *Run) Cut(these, those []*fleet.Node, out, in bool) *Outage {
	o := &Outage{nodes: these, Broken: r.Rng.IntN(2) == 0}
	o.peers = slices.DeleteFunc(slices.Clone(those), func(n *fleet.Node) bool { return slices.Contains(these, n) })
	o.mend = func(context.Context) error {
		r.Fleet.Links.Heal(o.Broken)
		return nil
	}
	r.note(o)
	for _, n := range these {
		r.Fleet.Links.Isolate(n, o.peers, out, in)
	}
	return o
}

func (r *Run) note(o *Outage) *Outage {
	r.mu.Lock()
	defer r.mu.Unlock()
	o.begin = time.Now()
	r.outages = append(r.outages, o)
	return o
}

func (r *Run) over(o *Outage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o.end = time.Now()
}

// Mend ends a fault.
func (r *Run) Mend(ctx context.Context, o *Outage) error {
	if o.frozen.IsZero() {
		defer r.over(o)
	} else {
		r.over(o) // before it goes on: what it does from then on counts
	}
	return o.mend(ctx)
}

// readyTime bounds the wait for a node that was away.
const readyTime = 5 * time.Minute

// Return ends a fault and waits until the nodes are ready. The outage lasts as long.
func (r *Run) Return(ctx context.Context, o *Outage) error {
	if err := r.Mend(ctx, o); err != nil {
		return err
	}
	return r.Await(ctx, o)
}

// Await ends an outage when its nodes are ready.
func (r *Run) Await(ctx context.Context, o *Outage) (err error) {
	defer r.over(o)
	ctx, cancel := context.WithTimeout(ctx, readyTime)
	defer cancel()
	for _, n := range o.nodes {
		if err == nil {
			err = n.AwaitReady(ctx)
		}
	}
	return err
}

// Reconnected is how long after an outage all nodes have reconnected: they try several times a
// second, but the machine is busy.
const Reconnected = 1500 * time.Millisecond

// During says whether the outage may have affected something that was done in this time.
func (o *Outage) During(began, ended time.Time) bool {
	return o.begin.Before(ended) && (o.end.IsZero() || began.Before(o.end.Add(Reconnected)))
}

// Of says whether the outage is one of this node, and not only of its peers.
func (o *Outage) Of(node string) bool { return has(o.nodes, node) }

// Times are the beginning and the end of the outage.
func (o *Outage) Times() (begin, end time.Time) { return o.begin, o.end }

func has(nodes []*fleet.Node, name string) bool {
	return slices.ContainsFunc(nodes, func(n *fleet.Node) bool { return n.Name == name })
}

// reachedAgain is how long after an outage a node may still call another one unreachable. A connection that
// was begun during the outage has to fail first, and the next one needs a handshake.
const reachedAgain = 5 * time.Second

// Reached counts those of some nodes that a node could reach throughout this time.
func (r *Run) Reached(node string, others []string, began, ended time.Time) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, other := range others {
		if !slices.ContainsFunc(r.outages, func(o *Outage) bool {
			between := has(o.nodes, node) && has(o.peers, other) || has(o.nodes, other) && has(o.peers, node)
			if o.peers == nil {
				between = has(o.nodes, node) || has(o.nodes, other)
			}
			return between && o.During(began.Add(Reconnected-reachedAgain), ended)
		}) {
			n++
		}
	}
	return n
}

// Undisturbed says whether no fault has affected the node.
func (r *Run) Undisturbed(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(r.outages, func(o *Outage) bool { return has(o.nodes, node) || has(o.peers, node) })
}

// Thawed is when a node resumed that was frozen at that time; zero: it was not frozen.
func (r *Run) Thawed(node string, at time.Time) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, o := range r.outages {
		if has(o.nodes, node) && !o.frozen.IsZero() && !at.Before(o.frozen) && at.Before(o.end) {
			return o.end
		}
	}
	return time.Time{}
}
