package testbed

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Fault is a kind of node failure. Do injects it and returns an Outage, which lasts until it is
// passed to Run.Mend.
type Fault struct {
	Name string
	Do   func(*Run, *fleet.Node) *Outage
}

// The faults of a single node. Mute drops the node's outgoing messages, Deafen drops its incoming
// messages, and Isolate drops both. Pair drops all messages between the node and one peer, and
// OneWay drops only the messages to that peer.
var (
	Kill    = Fault{"kill", (*Run).Kill}
	Freeze  = Fault{"freeze", (*Run).Freeze}
	Isolate = Fault{"isolate", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, true, true) }}
	Mute    = Fault{"mute", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, true, false) }}
	Deafen  = Fault{"deafen", func(r *Run, n *fleet.Node) *Outage { return r.Cut([]*fleet.Node{n}, r.Fleet.Nodes, false, true) }}
	Pair    = Fault{"disconnect from one peer", func(r *Run, n *fleet.Node) *Outage {
		return r.Cut([]*fleet.Node{n}, []*fleet.Node{r.SomeNode(n)}, true, true)
	}}
	OneWay = Fault{"mute towards one peer", func(r *Run, n *fleet.Node) *Outage {
		return r.Cut([]*fleet.Node{n}, []*fleet.Node{r.SomeNode(n)}, true, false)
	}}
)

// Outage is a period in which nodes are down or frozen or, if it has peers, in which messages
// between the nodes and the peers are dropped.
type Outage struct {
	// Broken makes the end of a network partition close the affected connections, like a firewall
	// that has dropped their state. It is chosen at random.
	Broken bool

	nodes, peers []*fleet.Node
	begin, end   time.Time // start and end of the outage; the end is zero while it lasts
	frozen       time.Time // when the nodes were frozen, or zero if they were not
	mend         func(context.Context) error
}

// Outage records that a node may be unavailable from now until it is restarted.
func (r *Run) Outage(n *fleet.Node) *Outage {
	return r.note(&Outage{nodes: []*fleet.Node{n}, mend: n.Start})
}

// Kill kills a node. Ending the outage restarts it.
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
	o.frozen = time.Now() // A request that started earlier may have been served before the node froze.
	return o
}

// Cut disconnects the first set of nodes from the second. The two flags select whether to drop the
// first set's outgoing and incoming messages. Ending the outage restores all links.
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
		r.over(o) // End the outage before the node resumes, so that all its later actions are checked.
	}
	return o.mend(ctx)
}

// readyTime is the timeout for a node to become ready after an outage.
const readyTime = 5 * time.Minute

// Return ends a fault and waits until the nodes are ready. The recorded outage includes that wait.
func (r *Run) Return(ctx context.Context, o *Outage) error {
	if err := r.Mend(ctx, o); err != nil {
		return err
	}
	return r.Await(ctx, o)
}

// Await waits until an outage's nodes are ready, and then records the end of the outage.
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

// Reconnected is the time after an outage by which all nodes have reconnected. They retry several
// times per second, but the machine is busy.
const Reconnected = 1500 * time.Millisecond

// During reports whether the outage may have affected an operation that ran from began to ended.
func (o *Outage) During(began, ended time.Time) bool {
	return o.begin.Before(ended) && (o.end.IsZero() || began.Before(o.end.Add(Reconnected)))
}

// Of reports whether the node is one of the outage's failed nodes, rather than a peer.
func (o *Outage) Of(node string) bool { return has(o.nodes, node) }

// Times returns the start and end of the outage.
func (o *Outage) Times() (begin, end time.Time) { return o.begin, o.end }

func has(nodes []*fleet.Node, name string) bool {
	return slices.ContainsFunc(nodes, func(n *fleet.Node) bool { return n.Name == name })
}

// reachedAgain is how long after an outage a node may still consider a peer unreachable. A
// connection attempt that started during the outage must fail first, and the next attempt needs a
// handshake.
const reachedAgain = 5 * time.Second

// Reached returns how many of the other nodes were reachable from node throughout the given
// interval.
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

// Undisturbed reports whether no fault has affected the node.
func (r *Run) Undisturbed(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(r.outages, func(o *Outage) bool { return has(o.nodes, node) || has(o.peers, node) })
}

// Thawed returns when a node that was frozen at the given time resumed, or the zero time if it was
// not frozen.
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
