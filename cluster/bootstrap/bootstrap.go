package bootstrap

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// roundPause is the time between two rounds, and longPause after patience.
	roundPause, longPause = time.Second, 5 * time.Second
	patience              = 2 * time.Minute
	// meetTimeout bounds a call to another node.
	meetTimeout = 5 * time.Second
	// joinTimeout bounds an attempt to join. It may be repeated.
	joinTimeout = time.Minute
	// callerTimeout is how long a node counts that calls no more.
	callerTimeout = 10 * time.Second
	// maxAddresses is how many addresses one node asks.
	maxAddresses = 256
	// usualCopies of each sample are kept by a cluster with enough nodes.
	usualCopies = 3
)

// Member is this process as a member of a cluster, or one that is to become a member.
type Member interface {
	Credentials() *pki.Credentials // nil: it belongs to no cluster
	Promise() *entry.Promise
	SetPromise(old, next *entry.Promise) error
	Init(ctx context.Context, r entry.InitRequest) (*entry.InitResult, error)
	Join(ctx context.Context, r entry.JoinRequest) error
}

// Config says who this node is and where it looks for others.
type Config struct {
	Name    string
	StoreID [16]byte
	Address func() string // of its member door
	// List are addresses and names of nodes, as SplitList returns them.
	List []string
	// Expect is how many nodes must be there before one creates the cluster.
	Expect int
	Member Member
	// Meet calls the node at an address.
	Meet func(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error)
	Log  *slog.Logger
}

// Bootstrap brings this node into a cluster.
type Bootstrap struct {
	Config

	mu      sync.Mutex
	waiting string
	callers map[string]time.Time // when nodes at these addresses last met this one
}

// New makes a Bootstrap; Run does its work.
func New(cfg Config) *Bootstrap { return &Bootstrap{Config: cfg, callers: map[string]time.Time{}} }

// Run returns when this node belongs to a cluster, or when ctx ends.
func (b *Bootstrap) Run(ctx context.Context) {
	since := time.Now()
	for b.Member.Credentials() == nil {
		b.note(b.round(ctx))
		pause := roundPause
		if time.Since(since) > patience {
			pause = longPause
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
	b.note("")
}

// Waiting says what this node waits for; "" if it does not.
func (b *Bootstrap) Waiting() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}

// note logs a reason to wait when it changes.
func (b *Bootstrap) note(reason string) {
	b.mu.Lock()
	changed := reason != b.waiting
	b.waiting = reason
	b.mu.Unlock()
	if changed && reason != "" {
		b.Log.Info("this node waits for its cluster", "because", reason)
	}
}

// round asks, decides and acts once. It returns why this node has no cluster yet.
func (b *Bootstrap) round(ctx context.Context) string {
	held := b.Member.Promise()
	self := b.self(ctx, held)
	v := view{self: self, expect: b.Expect, answers: b.ask(ctx, self)}
	switch next := decide(v); {
	case next.join != nil:
		return b.join(ctx, next.join)
	case next.create:
		return b.create(ctx, v, held)
	case next.free:
		if err := b.Member.SetPromise(held, nil); err != nil {
			return err.Error()
		}
		return held.Founder + " has given way to another node"
	default:
		return next.wait
	}
}

// self is this node as it presents itself.
func (b *Bootstrap) self(ctx context.Context, held *entry.Promise) *clusterpb.BootstrapNode {
	out := &clusterpb.BootstrapNode{Name: b.Name, StoreId: b.StoreID[:], Address: b.Address(), Creates: b.Expect > 0}
	if b.Member.Credentials() == nil {
		out.Addresses = b.addresses(ctx)
	}
	if held != nil {
		store, _ := hex.DecodeString(held.Store) // written by this package
		out.Founder = &clusterpb.Founder{Name: held.Founder, StoreId: store, Address: held.Address}
	}
	return out
}

// addresses are those in this node's list, and those of nodes that have it in theirs.
func (b *Bootstrap) addresses(ctx context.Context) []string {
	out := Resolve(ctx, b.List, b.Address())
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, at := range slices.Sorted(maps.Keys(b.callers)) {
		if time.Since(b.callers[at]) > callerTimeout {
			delete(b.callers, at)
		} else if !slices.Contains(out, at) {
			out = append(out, at)
		}
	}
	return out
}

// called notes that a node without a cluster has met this one.
func (b *Bootstrap) called(address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.callers) < maxAddresses {
		b.callers[address] = time.Now()
	}
}

func (b *Bootstrap) isOwn(p *entry.Promise) bool {
	return p.Store == hex.EncodeToString(b.StoreID[:])
}

// ask meets the nodes at all addresses: this node's own list, and what the answers add.
func (b *Bootstrap) ask(ctx context.Context, self *clusterpb.BootstrapNode) []answer {
	var answers []answer
	todo := addressesOf(self)
	for len(todo) > 0 && len(answers)+len(todo) <= maxAddresses {
		now := make([]answer, len(todo))
		var calls sync.WaitGroup
		for i, address := range todo {
			calls.Go(func() {
				now[i].address = address
				now[i].said, now[i].err = b.meet(ctx, address, &clusterpb.MeetRequest{From: self})
			})
		}
		calls.Wait()
		answers = append(answers, now...)
		todo = nil
		for _, a := range now {
			for _, address := range addressesOf(a.said.GetNode()) {
				if !asked(answers, address) && !slices.Contains(todo, address) {
					todo = append(todo, address)
				}
			}
		}
	}
	for _, address := range todo {
		answers = append(answers, answer{address: address, err: fmt.Errorf("it was not asked: the lists have more than %d addresses", maxAddresses)})
	}
	return answers
}

// addressesOf are those that a node looks at, and that of the founder it waits for.
func addressesOf(n *clusterpb.BootstrapNode) []string {
	out := slices.Clone(n.GetAddresses())
	if at := n.GetFounder().GetAddress(); at != "" && !sameStore(n.GetFounder(), n) && !slices.Contains(out, at) {
		out = append(out, at)
	}
	return out
}

func asked(answers []answer, address string) bool {
	return slices.ContainsFunc(answers, func(a answer) bool { return a.address == address })
}

func (b *Bootstrap) meet(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	if address == r.GetFrom().GetAddress() { // some networks do not lead back to the sender
		return &clusterpb.MeetResponse{Node: r.GetFrom()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, meetTimeout)
	defer cancel()
	return b.Meet(ctx, address, r)
}

// create binds this node as the founder, asks all others to wait for it, and creates the
// cluster if each has agreed.
func (b *Bootstrap) create(ctx context.Context, v view, held *entry.Promise) string {
	if held == nil {
		held = &entry.Promise{Founder: b.Name, Store: hex.EncodeToString(b.StoreID[:]), Address: b.Address()}
		if err := b.Member.SetPromise(nil, held); err != nil {
			return err.Error()
		}
		v.self = b.self(ctx, held)
	}
	nodes, refused := v.nodes(), ""
	for _, n := range nodes {
		if sameStore(n, v.self) {
			continue
		}
		at := v.answers[slices.IndexFunc(v.answers, func(a answer) bool { return sameStore(a.said.GetNode(), n) })].address
		said, err := b.meet(ctx, at, &clusterpb.MeetRequest{From: v.self, Promise: true})
		switch {
		case err != nil:
			return fmt.Sprintf("no answer from %s: %v", at, err)
		case said.GetRefusal() != "":
			// It may wait for another founder, which gives way only when it is asked.
			refused = cmp.Or(refused, fmt.Sprintf("%s does not wait for this node to create the cluster: %s", n.GetName(), said.GetRefusal()))
			continue
		case said.GetClusterId() != "", !sameStore(said.GetNode(), n), !sameStore(said.GetNode().GetFounder(), v.self):
			return n.GetName() + " has changed" // the next round shows how
		}
		for _, address := range addressesOf(said.GetNode()) {
			if !asked(v.answers, address) && address != v.self.GetAddress() {
				return fmt.Sprintf("%s also names %s", n.GetName(), address)
			}
		}
	}
	if refused != "" {
		return refused
	}
	made, err := b.Member.Init(ctx, entry.InitRequest{
		JoinTokens: -1, // none: the others have the secret
		Promise:    held, ReplicationFactor: uint32(min(usualCopies, len(nodes))),
		Actor: b.Name, Source: "--bootstrap-expect",
	})
	if err != nil {
		return "the cluster could not be created: " + err.Error()
	}
	b.Log.Info("this node has created the cluster", "cluster", made.Name, "nodes", names(nodes))
	return ""
}

// join enters the cluster through the first member that admits this node.
func (b *Bootstrap) join(ctx context.Context, members []string) string {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var reasons []error
	self := b.self(ctx, nil)
	for _, at := range members {
		said, err := b.meet(ctx, at, &clusterpb.MeetRequest{From: self, Token: true})
		if err == nil && said.GetToken() == "" {
			err = errors.New(said.GetRefusal())
		}
		if err == nil {
			err = b.Member.Join(ctx, entry.JoinRequest{Token: said.GetToken(), Address: at, Replace: said.GetReplace()})
		}
		if err == nil {
			return ""
		}
		if reason := fmt.Errorf("%s: %w", at, err); !slices.ContainsFunc(reasons, func(r error) bool { return errors.Unwrap(r).Error() == err.Error() }) {
			reasons = append(reasons, reason)
		}
	}
	return errors.Join(reasons...).Error()
}
