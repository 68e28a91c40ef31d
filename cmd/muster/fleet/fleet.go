// Package fleet runs a cluster of muster processes on the local machine, for the demo, the
// selftest, benchmarks and tests. It forms the cluster with the same commands as an operator.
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

// Config configures a Fleet.
type Config struct {
	Binary string // path of the muster binary
	Dir    string // parent directory of the nodes' data directories and logs
	Nodes  int
	// Factor is the replication factor of the ring `default`.
	Factor int
	// Slots is the slot count of the ring `default`. Zero uses the default of `cluster init`.
	Slots int
	// Network is the first three octets of the nodes' addresses: node i listens on Network.i. The
	// default is a random loopback network, so that concurrent fleets do not collide. On a machine
	// whose only loopback address is 127.0.0.1, such as a Mac, all nodes share that address.
	Network string
	// Args are added to every server's command line.
	Args []string
	// NodeArgs has further arguments for single servers, by node name.
	NodeArgs map[string][]string
	// Ports are the preferred ports. A port that is in use is replaced by a free port.
	Ports Ports
	// Proxied puts a proxy in front of each node's peer port, so that tests can simulate network
	// partitions with Fleet.Links. It needs Linux.
	Proxied bool
	// Cores is each node's CPU limit, or 0 for no limit. It needs root on Linux; see CanLimitCPU.
	Cores float64
	// Enter, if not nil, returns a command prefix that executes the named node's server, for example in a network
	// namespace of its own. The node's address must exist there, and all Ports must be set.
	Enter func(node string) []string
}

// Ports lists a node's listening ports. Zero selects any free port.
type Ports struct{ Write, HTTP, GRPC, Peer int }

// UsualPorts are a server's default ports.
var UsualPorts = Ports{Write: 19291, HTTP: 10902, GRPC: 10901, Peer: 19391}

// Fleet is a running cluster.
type Fleet struct {
	Nodes []*Node
	// Links controls the connections between nodes. It is nil unless Config.Proxied is set.
	Links      *Links
	cfg        Config
	created    int  // number of nodes ever created, including removed nodes
	sharedHost bool // whether all nodes listen on 127.0.0.1
}

// Start starts the servers and forms the cluster: it runs `cluster init` on the first node and
// `cluster join` on the rest. On failure it stops all servers.
func Start(ctx context.Context, cfg Config) (*Fleet, error) {
	if cfg.Network == "" {
		cfg.Network = fmt.Sprintf("127.%d.%d", 20+rand.IntN(200), rand.IntN(250))
	}
	f := &Fleet{cfg: cfg, sharedHost: cfg.Enter == nil && !canListenOn(cfg.Network+".2")}
	if cfg.Proxied {
		f.Links = newLinks()
	}
	for range cfg.Nodes {
		n, err := f.newNode()
		if err == nil {
			// Start the node now, so that its ports are taken when the next node chooses ports.
			f.Nodes = append(f.Nodes, n)
			err = n.Start(ctx)
		}
		if err != nil {
			f.Stop()
			return nil, err
		}
	}
	if err := f.form(ctx); err != nil {
		f.Stop()
		return nil, err
	}
	return f, nil
}

func (f *Fleet) form(ctx context.Context) error {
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

// Settle waits until the cluster is healthy, no slots are moving, and Raft has enough voters to
// tolerate one failure.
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
				return fmt.Errorf("%s reports %d slots with too few replicas and %d moving slots", n.Name, r.Short, r.Moving)
			}
		}
		voters := 0
		for _, m := range st.Nodes {
			if m.State != "active" {
				return fmt.Errorf("%s reports a node in state %s", n.Name, m.State)
			}
			if m.Role == "leader" || m.Role == "voter" {
				voters++
			}
		}
		if want := 3; len(st.Nodes) >= want && voters < want {
			return fmt.Errorf("%s reports %d voters, waiting for %d more", n.Name, voters, want-voters)
		}
		if !st.Healthy {
			return errors.New(n.Name + ": not healthy")
		}
	}
	return nil
}

// Stop stops all nodes and waits for their processes to exit.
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

// LimitCPU gives each running node a CPU limit. The nodes must not have had one before.
func (f *Fleet) LimitCPU(cores float64) error {
	for _, n := range f.Nodes {
		n.cfg.Cores = cores
		if pid := n.PID(); pid != 0 {
			if err := n.limitCPU(pid); err != nil {
				return err
			}
		}
	}
	return nil
}

// LiftCPULimit removes the CPU limit of all nodes.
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

// Join joins n to the cluster through a running member, passing flags to `cluster join`.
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

// Remove kills a node, removes it from the fleet, and deletes its data directory.
func (f *Fleet) Remove(n *Node) error {
	n.Kill()
	n.free()
	f.Nodes = slices.DeleteFunc(f.Nodes, func(o *Node) bool { return o == n })
	return os.RemoveAll(n.Dir)
}

func (f *Fleet) newNode() (*Node, error) {
	f.created++
	if f.created > lastDoor-firstDoor {
		return nil, errors.New("cannot add a node: the fleet has run out of addresses")
	}
	host := fmt.Sprintf("%s.%d", f.cfg.Network, f.created)
	if f.sharedHost {
		host = "127.0.0.1"
	}
	name := fmt.Sprintf("n%d", f.created)
	n := &Node{Name: name, Host: host, Dir: filepath.Join(f.cfg.Dir, name), cfg: f.cfg}
	usual := f.cfg.Ports
	if f.cfg.Enter != nil {
		n.Write = net.JoinHostPort(host, strconv.Itoa(usual.Write))
		n.HTTP = net.JoinHostPort(host, strconv.Itoa(usual.HTTP))
		n.GRPC = net.JoinHostPort(host, strconv.Itoa(usual.GRPC))
		n.Peer = net.JoinHostPort(host, strconv.Itoa(usual.Peer))
		n.door = n.Peer
		return n, nil
	}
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

// If nodes are behind proxies, the real peer port of node i listens on a separate IP address whose
// last octet is firstDoor + i.
const (
	firstDoor = 100
	lastDoor  = 250
)

// addProxy puts a proxy in front of the node's peer port. The proxy uses the same port number,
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
	return fmt.Errorf("start the proxy for %s: %w", n.Name, err)
}
