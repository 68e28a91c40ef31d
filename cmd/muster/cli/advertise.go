package cli

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// splitAdvertised splits the value of --advertise-address into a host (without IPv6 brackets) and a
// port, and stores both in cfg.
func splitAdvertised(cfg *server.Config) error {
	text := cfg.Advertise
	if strings.ContainsAny(text, ",; ") {
		return fmt.Errorf("%q: want a single host", text)
	}
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		if host, _, err = net.SplitHostPort(text + ":"); err != nil {
			host = text
		}
	}
	_, ipErr := netip.ParseAddr(host)
	number, portErr := strconv.ParseUint(cmp.Or(port, "0"), 10, 16)
	if portErr != nil || ipErr != nil && (strings.Contains(text, "[") || strings.ContainsAny(host, ":]")) ||
		host != "" && state.CheckAddress("", net.JoinHostPort(host, "1"), true) != nil {
		return fmt.Errorf("invalid address %q: want HOST or HOST:PORT, with an IPv6 address in brackets", text)
	}
	port = strconv.FormatUint(number, 10)
	listensThere := func(address string) bool { return strings.HasSuffix(address, ":"+port) }
	switch cfg.Advertise = host; {
	case number == 0 || listensThere(cfg.Peer):
	case slices.ContainsFunc([]string{cfg.Write, cfg.HTTP, cfg.GRPC, cfg.OTLP}, listensThere):
		cfg.Log.Warn("ignoring the port of --advertise-address: other nodes connect to --peer.address, and this port serves clients", "port", port)
	default:
		cfg.AdvertisePort = port
	}
	return nil
}

// ownAddress is an IP address of this machine. The lower its rank, the more likely other machines
// can reach it.
type ownAddress struct {
	ip   net.IP
	rank int
}

const (
	rankPrivate = iota
	rankPublic
	rankVirtual // address of a bridge to local containers or virtual machines
)

// virtualInterfaces lists the name prefixes of network interfaces for containers and virtual
// machines.
var virtualInterfaces = []string{"docker", "br-", "veth", "virbr", "cni", "flannel", "cali", "lxc", "lxd", "podman", "kube"}

func rankOf(name string, ip net.IP) int {
	switch {
	case slices.ContainsFunc(virtualInterfaces, func(v string) bool { return strings.HasPrefix(name, v) }):
		return rankVirtual
	case ip.IsPrivate():
		return rankPrivate
	default:
		return rankPublic
	}
}

// ownAddresses returns the IP addresses of this machine, starting with those that other machines
// are most likely to reach.
func ownAddresses() ([]ownAddress, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var all []ownAddress
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil || i.Flags&net.FlagUp == 0 {
			continue
		}
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
				all = append(all, ownAddress{n.IP, rankOf(i.Name, n.IP)})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b ownAddress) int { return a.rank - b.rank })
	return all, nil
}

// advertisedAddress returns the default value of --advertise-address, and logs a warning if other
// machines may not be able to reach it. A machine without a network advertises loopback, which is
// enough for a single-node cluster.
func advertisedAddress(log *slog.Logger) (string, error) {
	all, err := ownAddresses()
	if err != nil {
		return "", fmt.Errorf("--advertise-address is not set: %w", err)
	}
	if len(all) == 0 {
		log.Warn("this machine has no externally reachable address: set --advertise-address before other nodes join", "address", "127.0.0.1")
		return "127.0.0.1", nil
	}
	var choices []string
	for _, a := range all {
		if a.rank == all[0].rank {
			choices = append(choices, a.ip.String())
		}
	}
	if len(choices) > 1 || all[0].rank == rankVirtual {
		log.Warn("guessed the address to advertise to other nodes: set --advertise-address", "address", choices[0], "choices", strings.Join(choices, ", "))
	}
	return choices[0], nil
}
