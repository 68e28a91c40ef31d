package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
)

const (
	// Prefix is the first three octets of every address.
	Prefix = "10.0.0"
	router = Prefix + ".254"
	// namespaceDir is the directory in which `ip netns` keeps its mounts.
	namespaceDir = "/run/netns"
)

// undoList holds the functions that revert changes.
type undoList []func() error

func (u *undoList) add(undo func() error) { *u = append(*u, undo) }

// change runs a command, and remembers the command that reverts it. Both are split at spaces.
func (u *undoList) change(ctx context.Context, command, undo string) error {
	if err := execute(ctx, "", strings.Fields(command)...); err != nil {
		return err
	}
	u.add(func() error { return execute(ctx, "", strings.Fields(undo)...) })
	return nil
}

func (u *undoList) revert() (err error) {
	for _, undo := range slices.Backward(*u) {
		err = errors.Join(err, undo())
	}
	*u = nil
	return err
}

// Network is a set of hosts. This process' network namespace routes between them. Only routed packets are dropped or
// delayed, so this process can observe every host during a fault. A Network is not safe for concurrent use.
type Network struct {
	setup, faults undoList
	disks         []string
}

// New returns a network without hosts. It refuses to run outside of the namespaces of Rerun.
func New(ctx context.Context) (*Network, error) {
	devices, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	external := func(d net.Interface) bool { return d.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp }
	if !IsPrivate() || slices.ContainsFunc(devices, external) {
		return nil, errors.New("this process has no private network")
	}
	for name, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"} {
		if err := os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0o600); err != nil {
			return nil, err
		}
	}
	if err := os.MkdirAll(namespaceDir, 0o750); err != nil {
		return nil, err
	}
	if err := execute(ctx, "", "ip", "link", "set", "lo", "up"); err != nil {
		return nil, err
	}
	n := &Network{}
	return n, n.setup.change(ctx, "mount -t tmpfs none "+namespaceDir, "umount --lazy "+namespaceDir)
}

// Add creates a host. Its devices send one segment per packet, so that loss and delay apply to packets of real size.
func (n *Network) Add(ctx context.Context, host, address string) error {
	expand := strings.NewReplacer("HOST", host, "ADDRESS", address, "ROUTER", router).Replace
	if err := n.setup.change(ctx, "ip netns add "+host, "ip netns delete "+host); err != nil {
		return err
	}
	if err := n.setup.change(ctx, expand("ip link add name HOST type veth peer name eth0 netns HOST"), "ip link delete dev "+host); err != nil {
		return err
	}
	const outside = `address add ROUTER peer ADDRESS dev HOST
		link set dev HOST up`
	if err := execute(ctx, expand(outside), "ip", "-batch", "-"); err != nil {
		return err
	}
	const inside = `link set dev lo up
		address add ADDRESS peer ROUTER dev eth0
		link set dev eth0 gso_max_segs 1 up
		route add default via ROUTER`
	return execute(ctx, expand(inside), "ip", "-netns", host, "-batch", "-")
}

// Enter returns the command prefix that executes a program on a host.
func Enter(host string) []string { return []string{"nsenter", "--net=" + namespaceDir + "/" + host} }

// Drop silently discards the packets that match any of the nftables expressions.
func (n *Network) Drop(ctx context.Context, matches ...string) error {
	script := "add table ip faults\nadd chain ip faults routed { type filter hook forward priority 0; }\n"
	for _, match := range matches {
		script += "add rule ip faults routed " + match + " drop\n"
	}
	n.faults.add(func() error { return execute(ctx, "", "nft", "flush", "table", "ip", "faults") })
	return execute(ctx, script, "nft", "-f", "-")
}

// Throttle limits a host's bandwidth in each direction.
func (n *Network) Throttle(ctx context.Context, host string, megabits int) error {
	shaper := fmt.Sprintf(" root tbf rate %dmbit burst 32k latency 100ms", megabits)
	if err := n.faults.change(ctx, "tc qdisc add dev "+host+shaper, "tc qdisc delete dev "+host+" root"); err != nil {
		return err
	}
	inside := "tc -netns " + host
	return n.faults.change(ctx, inside+" qdisc add dev eth0"+shaper, inside+" qdisc delete dev eth0 root")
}

// Mend ends all faults of links and disks.
func (n *Network) Mend() error { return n.faults.revert() }

// Close ends all faults, and removes the hosts and disks.
func (n *Network) Close() error { return errors.Join(n.Mend(), n.setup.revert()) }
