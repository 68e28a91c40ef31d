// Package fleet runs a cluster of muster processes on this machine, for the demo, the
// selftest, the benchmark and tests. It forms the cluster with the same commands as a
// person.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// Config of a fleet.
type Config struct {
	Binary string // path of muster
	Dir    string // data folders and logs go below it
	Nodes  int
	// Factor is the replication factor of the ring `default`.
	Factor int
	// Slots of the ring `default`. Default: as many as `cluster init` makes.
	Slots int
	// Network is the first three numbers of the nodes' addresses: node i listens
	// on Network.i. By default it is a random loopback network, so that fleets that run at
	// the same time do not collide.
	Network string
	// Args are added to every server's command line.
	Args []string
	// Ports to use; any free port replaces one that is taken.
	Ports Ports
	// Proxied puts a proxy in front of each member door, so that Links can cut connections.
	Proxied bool
	// Cores is each node's CPU limit, which needs root on Linux (CanLimitCPU); 0: none.
	Cores float64
}

// Ports of a node's doors; 0: any free one.
type Ports struct{ Write, HTTP, GRPC, Peer int }

// UsualPorts are a server's default ports.
var UsualPorts = Ports{Write: 19291, HTTP: 10902, GRPC: 10901, Peer: 19391}

// Fleet is a running cluster.
type Fleet struct {
	Nodes []*Node
	// Links between the nodes; nil unless Config.Proxied is set.
	Links   *Links
	cfg     Config
	created int // nodes so far, including removed ones
}

// Start starts the servers and forms the cluster: init on the first, join on the others.
// If that fails, it stops them.
func Start(ctx context.Context, cfg Config) (*Fleet, error) {
	if cfg.Network == "" {
		cfg.Network = fmt.Sprintf("127.%d.%d", 20+rand.IntN(200), rand.IntN(250))
	}
	f := &Fleet{cfg: cfg}
	if cfg.Proxied {
		f.Links = newLinks()
	}
	for range cfg.Nodes {
		n, err := f.newNode()
		if err != nil {
			f.Stop()
			return nil, err
		}
		f.Nodes = append(f.Nodes, n)
	}
	if err := f.form(ctx); err != nil {
		f.Stop()
		return nil, err
	}
	return f, nil
}

func (f *Fleet) form(ctx context.Context) error {
	for _, n := range f.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	first := f.Nodes[0]
	args := []string{
		"cluster", "init", "--name", "local", "--tenant-auth", "header",
		"--replication-factor", strconv.Itoa(f.cfg.Factor), "--join-tokens", strconv.Itoa(max(1, f.cfg.Nodes-1)),
	}
	if f.cfg.Slots > 0 {
		args = append(args, "--slots", strconv.Itoa(f.cfg.Slots))
	}
	var a struct {
		JoinTokens []string `json:"join_tokens"`
	}
	if err := first.CLIJSON(ctx, &a, args...); err != nil {
		return fmt.Errorf("cluster init: %w", err)
	}
	if len(a.JoinTokens) < f.cfg.Nodes-1 {
		return fmt.Errorf("cluster init printed %d join tokens", len(a.JoinTokens))
	}
	for i, n := range f.Nodes[1:] {
		if _, err := n.CLI(ctx, "cluster", "join", "--token", a.JoinTokens[i], first.Peer); err != nil {
			return fmt.Errorf("cluster join of %s: %w", n.Name, err)
		}
	}
	return f.Settle(ctx)
}

// Settle waits until the cluster is healthy, no slot moves, and there are enough voters
// for one to fail.
func (f *Fleet) Settle(ctx context.Context) error {
	if err := AwaitWithin(ctx, 2*time.Minute, 200*time.Millisecond, f.settled); err != nil {
		return fmt.Errorf("the cluster has not settled: %w", err)
	}
	return nil
}

func (f *Fleet) settled(ctx context.Context) error {
	for _, n := range f.Nodes {
		if !n.Running() {
			continue
		}
		st, err := n.Status(ctx)
		if err != nil {
			return err
		}
		for _, r := range st.Rings {
			if r.Short+r.Moving > 0 {
				return fmt.Errorf("%s: %d slots short, %d moving", n.Name, r.Short, r.Moving)
			}
		}
		voters := 0
		for _, m := range st.Nodes {
			if m.State != "active" {
				return fmt.Errorf("%s sees a node that is %s", n.Name, m.State)
			}
			if m.Role == "leader" || m.Role == "voter" {
				voters++
			}
		}
		if want := 3; len(st.Nodes) >= want && voters < want {
			return fmt.Errorf("%s sees %d voters, %d are to come", n.Name, voters, want-voters)
		}
		if !st.Healthy {
			return errors.New(n.Name + ": not healthy")
		}
	}
	return nil
}

// Stop stops all nodes and waits for them.
func (f *Fleet) Stop() {
	for _, n := range f.Nodes {
		n.signal(sigterm)
	}
	for _, n := range f.Nodes {
		n.wait(20 * time.Second)
	}
	for _, n := range f.Nodes {
		n.free()
	}
	if f.Links != nil {
		f.Links.Close()
	}
}

// LiftCPULimit lets the nodes use the whole machine from now on.
func (f *Fleet) LiftCPULimit() error {
	var failed []error
	for _, n := range f.Nodes {
		if n.cgroup != nil {
			failed = append(failed, n.cgroup.lift())
		}
	}
	return errors.Join(failed...)
}

// Add starts another node, which joins through a running member. It returns when the node
// is active.
func (f *Fleet) Add(ctx context.Context, through *Node) (*Node, error) {
	n, err := f.newNode()
	if err != nil {
		return nil, err
	}
	if err := n.Start(ctx); err != nil {
		return nil, err
	}
	f.Nodes = append(f.Nodes, n)
	return n, n.Join(ctx, through)
}

// Join lets the node join through a running member. flags are for that.
func (n *Node) Join(ctx context.Context, through *Node, flags ...string) error {
	var a struct{ Token string }
	if err := through.CLIJSON(ctx, &a, "token", "create", "--role", "node"); err != nil {
		return fmt.Errorf("token create on %s: %w", through.Name, err)
	}
	if _, err := n.CLI(ctx, append([]string{"cluster", "join", "--token", a.Token, through.Peer}, flags...)...); err != nil {
		return fmt.Errorf("cluster join of %s: %w", n.Name, err)
	}
	return nil
}

// Remove kills a node, forgets it, and deletes its data directory.
func (f *Fleet) Remove(n *Node) error {
	n.Kill()
	n.free()
	f.Nodes = slices.DeleteFunc(f.Nodes, func(o *Node) bool { return o == n })
	return os.RemoveAll(n.Dir)
}

func (f *Fleet) newNode() (*Node, error) {
	f.created++
	if f.created > lastDoor-firstDoor {
		return nil, errors.New("a fleet has no address for a further node")
	}
	host := fmt.Sprintf("%s.%d", f.cfg.Network, f.created)
	name := fmt.Sprintf("n%d", f.created)
	n := &Node{Name: name, Host: host, Dir: filepath.Join(f.cfg.Dir, name), cfg: f.cfg}
	usual := f.cfg.Ports
	var r reserved
	defer r.release()
	err := errors.Join(r.take(&n.Write, host, usual.Write), r.take(&n.HTTP, host, usual.HTTP), r.take(&n.GRPC, host, usual.GRPC))
	switch {
	case err != nil:
		return nil, err
	case f.Links != nil:
		return n, f.addProxy(n)
	}
	err = r.take(&n.Peer, host, usual.Peer)
	n.door = n.Peer
	return n, err
}

// Doors behind proxies have addresses of their own: Network.(firstDoor + i).
const (
	firstDoor = 100
	lastDoor  = 250
)

// addProxy puts a proxy in front of the node's member door. Both have the same port,
// because a node advertises the port that it listens on.
func (f *Fleet) addProxy(n *Node) error {
	host := fmt.Sprintf("%s.%d", f.cfg.Network, firstDoor+f.created)
	var err error
	usual := f.cfg.Ports.Peer
	for range 20 {
		var r reserved
		err = r.take(&n.door, host, usual)
		r.release()
		if err != nil {
			return err
		}
		_, port, _ := net.SplitHostPort(n.door)
		if n.Peer, err = f.Links.listen(n, net.JoinHostPort(n.Host, port)); err == nil {
			return nil
		}
		usual = 0
	}
	return fmt.Errorf("no proxy for %s: %w", n.Name, err)
}
