package bootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMain(m *testing.M) {
	// Raft may never complete a future that is pending at shutdown.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cluster/consensus.answerOf"))
}

var fast = timing.Timing{
	Heartbeat: time.Second, Election: 2 * time.Second, Lease: time.Second,
	Report: 50 * time.Millisecond, Round: 50 * time.Millisecond, Fresh: 3 * time.Second, Stable: 200 * time.Millisecond, Pair: 200 * time.Millisecond,
}

// realNode is a cluster.Node that enters a cluster using the cluster secret.
type realNode struct {
	*cluster.Node
	door *door.Door
	boot *Bootstrap
	stop func()
}

func startNode(t *testing.T, name string, list []string, expect int, secret string, adjust ...func(*Admission)) *realNode {
	t.Helper()
	n := &realNode{}
	ctx, cancel := context.WithCancel(t.Context())
	var node atomic.Pointer[cluster.Node]
	n.door = door.New(door.Config{Addresses: func(other string) (string, bool) {
		if at := node.Load(); at != nil {
			return at.AddressOf(other)
		}
		return "", false
	}})
	check(t, n.door.Listen(testkit.Host(t, 1)+":0"))
	cfg := cluster.Config{
		Dir: t.TempDir(), Name: name, Advertise: func() string { return n.door.Addr().String() },
		Door: n.door, Version: "test", Timing: fast, Ballast: 1 << 20,
	}
	_, _ = rand.Read(cfg.StoreID[:])
	var err error
	n.Node, err = cluster.New(cfg)
	check(t, err)
	node.Store(n.Node)
	members := grpc.NewServer(n.door.ServerOptions()...)
	n.RegisterControl(members)
	check(t, n.Open(t.Context()))
	secrets, err := pki.ParseSecrets(secret)
	check(t, err)
	read := func() (pki.Secrets, error) { return secrets, nil }
	check(t, n.door.ServeSecret(read))
	n.boot = New(Config{
		Name: name, StoreID: cfg.StoreID, Address: cfg.Advertise, List: append(list, cfg.Advertise()), Expect: expect,
		Member: n.Node, Meet: Dial(read), Log: slog.New(slog.DiscardHandler),
	})
	admission := &Admission{Cluster: n.Node, Complete: func(context.Context, time.Time) error { return nil }}
	for _, a := range adjust {
		a(admission)
	}
	var running errgroup.Group
	running.Go(func() error { return members.Serve(n.door.Listener(door.ProtocolGRPC)) })
	running.Go(func() error {
		return (&Service{Bootstrap: n.boot, Admission: admission}).Serve(ctx, n.door)
	})
	running.Go(func() error { n.boot.Run(ctx); return nil })
	n.stop = sync.OnceFunc(func() {
		cancel()
		check(t, n.Close())
		members.Stop()
		n.door.Close()
		_ = running.Wait()
	})
	t.Cleanup(n.stop)
	return n
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// members returns the number of active members in a node's state.
func members(n *realNode) (active int) {
	for _, m := range n.State().Members() {
		if m.GetState() == clusterpb.MemberState_ACTIVE {
			active++
		}
	}
	return active
}

// TestNodesWithTheSecretFormACluster starts three nodes that each list the nodes started before
// them, then a node with a different secret, and later a fourth member.
func TestNodesWithTheSecretFormACluster(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		secret := pki.NewSecret()
		var nodes []*realNode
		var list []string
		for i := range 3 {
			nodes = append(nodes, startNode(t, fmt.Sprintf("n%d", i+1), list, 3, secret))
			list = append(list, nodes[i].door.Addr().String())
		}
		stranger := startNode(t, "n0", list, 1, pki.NewSecret())
		testkit.Until(t, "three nodes are members of one cluster", func() bool { return members(nodes[0]) == 3 && members(nodes[2]) == 3 })
		if rf := nodes[0].State().Rings()[0].RF(); rf != 3 {
			t.Errorf("%d copies, want 3", rf)
		}
		late := startNode(t, "n4", list, 3, secret)
		testkit.Until(t, "a fourth node has joined", func() bool { return members(late) == 4 })
		testkit.Until(t, "the stranger names the reason", func() bool { return strings.Contains(stranger.boot.Waiting(), "different cluster secret") })
		if stranger.Credentials() != nil {
			t.Error("a node with another secret belongs to a cluster")
		}
	})
}

// TestALostDiskIsReplacedOnlyIfNothingIsLost restarts a node with an empty data directory.
func TestALostDiskIsReplacedOnlyIfNothingIsLost(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		secret := pki.NewSecret()
		var silence atomic.Int64
		silence.Store(int64(time.Hour))
		var incomplete atomic.Bool
		incomplete.Store(true)
		adjust := func(a *Admission) {
			a.Silence = func() time.Duration { return time.Duration(silence.Load()) }
			a.Complete = func(context.Context, time.Time) error {
				if incomplete.Load() {
					return errors.New("n1 has a gap")
				}
				return nil
			}
		}
		var nodes []*realNode
		var list []string
		for i := range 3 {
			nodes = append(nodes, startNode(t, fmt.Sprintf("n%d", i+1), list, 3, secret, adjust))
			list = append(list, nodes[i].door.Addr().String())
		}
		testkit.Until(t, "all nodes vote, so that one may stop", func() bool { return nodes[0].Servers().Voters == 3 && members(nodes[0]) == 3 })
		_, err := nodes[0].Propose(t.Context(), &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "acme"}}})
		require.NoError(t, err)
		nodes[2].stop()
		again := startNode(t, "n3", list[:2], 3, secret, adjust)
		waits := func(n *realNode, text string) {
			t.Helper()
			testkit.Until(t, "the node waits: "+text, func() bool { return strings.Contains(n.boot.Waiting(), text) })
		}
		waits(again, "it has been unreachable for")
		silence.Store(int64(time.Millisecond))
		waits(again, "n1 has a gap")
		incomplete.Store(false)
		testkit.Until(t, "the node has taken its place", func() bool { return members(again) == 3 && again.Servers().Voters == 3 })

		nodes[1].stop()
		waits(startNode(t, "n2", list[:1], 3, secret, adjust), "have not restored all replicas yet")
	})
}
