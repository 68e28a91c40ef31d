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
	// roundPause is the interval between bootstrap rounds. After the first two minutes, longPause
	// is used instead.
	roundPause, longPause = time.Second, 5 * time.Second
	longPauseAfter        = 2 * time.Minute
	// meetTimeout is the timeout of a call to another node.
	meetTimeout = 5 * time.Second
	// joinTimeout is the timeout of one join attempt.
	joinTimeout = time.Minute
	// callerTimeout is how long a node is remembered after its last call to this node.
	callerTimeout = 10 * time.Second
	// maxAddresses is the maximum number of addresses that a node contacts.
	maxAddresses = 256
	// defaultReplicationFactor is the replication factor of a new cluster that has enough nodes.
	defaultReplicationFactor = 3
)

// Member is the interface through which Bootstrap makes this node create or join a cluster.
type Member interface {
	Credentials() *pki.Credentials // nil if the node belongs to no cluster
	Promise() *entry.Promise
	SetPromise(old, next *entry.Promise) error
	Init(ctx context.Context, r entry.InitRequest) (*entry.InitResult, error)
	Join(ctx context.Context, r entry.JoinRequest) error
}

// Config holds this node's identity and the addresses at which it looks for peers.
type Config struct {
	Name    string
	StoreID [16]byte
	Address func() string // address of this node's member port
	// List holds the peer addresses from --join, as returned by SplitList.
	List []string
	// Expect is the number of nodes that must be present before a cluster is created.
	Expect int
	Member Member
	// Meet sends a bootstrap request (the Meet RPC) to the node at an address.
	Meet func(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error)
	Log  *slog.Logger
}

// Bootstrap brings this node into a cluster.
type Bootstrap struct {
	Config

	mu      sync.Mutex
	waiting string
	callers map[string]time.Time // time of the last bootstrap request from each peer address
}

// New returns a Bootstrap. Call Run to start it.
func New(cfg Config) *Bootstrap { return &Bootstrap{Config: cfg, callers: map[string]time.Time{}} }

// Run returns when this node belongs to a cluster, or when ctx ends.
func (b *Bootstrap) Run(ctx context.Context) {
	since := time.Now()
	for b.Member.Credentials() == nil {
		b.setWaiting(b.round(ctx))
		pause := roundPause
		if time.Since(since) > longPauseAfter {
			pause = longPause
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
	b.setWaiting("")
}

// Waiting returns the reason why this node has no cluster yet, or "" if it is not waiting.
func (b *Bootstrap) Waiting() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}

// setWaiting records the reason for waiting and logs it when it changes.
func (b *Bootstrap) setWaiting(reason string) {
	b.mu.Lock()
	changed := reason != b.waiting
	b.waiting = reason
	b.mu.Unlock()
	if changed && reason != "" {
		b.Log.Info("waiting to create or join a cluster", "because", reason)
	}
}

// round queries the peers, decides what to do, and does it. It returns the reason why this node has
// no cluster yet.
func (b *Bootstrap) round(ctx context.Context) string {
	held := b.Member.Promise()
	self := b.self(ctx, held)
	v := view{self: self, expect: b.Expect, results: b.ask(ctx, self)}
	switch next := decide(v); {
	case next.join != nil:
		return b.join(ctx, next.join)
	case next.create:
		return b.create(ctx, v, held)
	case next.free:
		if err := b.Member.SetPromise(held, nil); err != nil {
			return err.Error()
		}
		return held.Founder + " has yielded to another founder"
	default:
		return next.wait
	}
}

// self returns the description of this node that is sent to peers.
func (b *Bootstrap) self(ctx context.Context, held *entry.Promise) *clusterpb.BootstrapNode {
	out := &clusterpb.BootstrapNode{Name: b.Name, StoreId: b.StoreID[:], Address: b.Address(), Creates: b.Expect > 0}
	if b.Member.Credentials() == nil {
		out.Addresses = b.addresses(ctx)
	}
	if held != nil {
		store, _ := hex.DecodeString(held.Store) // decoding cannot fail, because this package hex-encoded the store ID
		out.Founder = &clusterpb.Founder{Name: held.Founder, StoreId: store, Address: held.Address}
	}
	return out
}

// addresses returns the addresses from this node's --join list and the addresses of nodes that
// recently called it.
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

// recordCaller remembers the address of a node that sent a bootstrap request, so that this node
// contacts it too.
func (b *Bootstrap) recordCaller(address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.callers) < maxAddresses {
		b.callers[address] = time.Now()
	}
}

func (b *Bootstrap) isOwn(p *entry.Promise) bool {
	return p.Store == hex.EncodeToString(b.StoreID[:])
}

// ask sends a bootstrap request to every known address, including addresses learned from the
// responses.
func (b *Bootstrap) ask(ctx context.Context, self *clusterpb.BootstrapNode) []meetResult {
	var answers []meetResult
	todo := addressesOf(self)
	for len(todo) > 0 && len(answers)+len(todo) <= maxAddresses {
		now := make([]meetResult, len(todo))
		var calls sync.WaitGroup
		for i, address := range todo {
			calls.Go(func() {
				now[i].address = address
				now[i].resp, now[i].err = b.meet(ctx, address, &clusterpb.MeetRequest{From: self})
			})
		}
		calls.Wait()
		answers = append(answers, now...)
		todo = nil
		for _, a := range now {
			for _, address := range addressesOf(a.resp.GetNode()) {
				if !wasContacted(answers, address) && !slices.Contains(todo, address) {
					todo = append(todo, address)
				}
			}
		}
	}
	for _, address := range todo {
		answers = append(answers, meetResult{address: address, err: fmt.Errorf("not contacted: the --join lists have more than %d addresses", maxAddresses)})
	}
	return answers
}

// addressesOf returns the peer addresses that a node contacts during bootstrap, plus the address of
// the node that it expects to create the cluster.
func addressesOf(n *clusterpb.BootstrapNode) []string {
	out := slices.Clone(n.GetAddresses())
	if at := n.GetFounder().GetAddress(); at != "" && !sameStore(n.GetFounder(), n) && !slices.Contains(out, at) {
		out = append(out, at)
	}
	return out
}

func wasContacted(answers []meetResult, address string) bool {
	return slices.ContainsFunc(answers, func(a meetResult) bool { return a.address == address })
}

func (b *Bootstrap) meet(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	if address == r.GetFrom().GetAddress() { // do not dial this node's own address, which some networks cannot route back
		return &clusterpb.MeetResponse{Node: r.GetFrom()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, meetTimeout)
	defer cancel()
	return b.Meet(ctx, address, r)
}

// create asks every other node to promise that it will let this node create the cluster, and
// creates the cluster if all of them agree.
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
		at := v.results[slices.IndexFunc(v.results, func(a meetResult) bool { return sameStore(a.resp.GetNode(), n) })].address
		resp, err := b.meet(ctx, at, &clusterpb.MeetRequest{From: v.self, Promise: true})
		switch {
		case err != nil:
			return fmt.Sprintf("no response from %s: %v", at, err)
		case resp.GetRefusal() != "":
			// Keep asking the remaining nodes. The node that refused may have made its promise to a rival that
			// also wants to create the cluster, and the rival gives up only when it receives this request.
			refused = cmp.Or(refused, fmt.Sprintf("%s does not accept this node as the cluster's founder: %s", n.GetName(), resp.GetRefusal()))
			continue
		case resp.GetClusterId() != "", !sameStore(resp.GetNode(), n), !sameStore(resp.GetNode().GetFounder(), v.self):
			return n.GetName() + " has changed its bootstrap state" // give up for now; the next bootstrap round reads that node's new state
		}
		for _, address := range addressesOf(resp.GetNode()) {
			if !wasContacted(v.results, address) && address != v.self.GetAddress() {
				return fmt.Sprintf("%s also lists %s, which has not been contacted yet", n.GetName(), address)
			}
		}
	}
	if refused != "" {
		return refused
	}
	made, err := b.Member.Init(ctx, entry.InitRequest{
		JoinTokens: -1, // no join tokens are needed, because the other nodes have the cluster secret
		Promise:    held, ReplicationFactor: uint32(min(defaultReplicationFactor, len(nodes))),
		Actor: b.Name, Source: "--bootstrap-expect",
	})
	if err != nil {
		return "the cluster could not be created: " + err.Error()
	}
	b.Log.Info("this node created the cluster", "cluster", made.Name, "nodes", names(nodes))
	return ""
}

// join enters the cluster through the first member that admits this node.
func (b *Bootstrap) join(ctx context.Context, members []string) string {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var reasons []error
	self := b.self(ctx, nil)
	for _, at := range members {
		resp, err := b.meet(ctx, at, &clusterpb.MeetRequest{From: self, Token: true})
		if err == nil && resp.GetToken() == "" {
			err = errors.New(resp.GetRefusal())
		}
		if err == nil {
			err = b.Member.Join(ctx, entry.JoinRequest{Token: resp.GetToken(), Address: at, Replace: resp.GetReplace()})
		}
		if err == nil {
			return ""
		}
		reason := fmt.Errorf("%s: %w", at, err)
		if !slices.ContainsFunc(reasons, func(r error) bool { return errors.Unwrap(r).Error() == err.Error() }) {
			reasons = append(reasons, reason)
		}
	}
	return errors.Join(reasons...).Error()
}
