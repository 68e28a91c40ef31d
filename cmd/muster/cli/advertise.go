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

// splitAdvertised splits the value of --advertise-address into the host, without brackets, and the port.
func splitAdvertised(cfg *server.Config) error {
	text := cfg.Advertise
	if strings.ContainsAny(text, ",; ") {
		return fmt.Errorf("%q: want one host", text)
	}
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		if host, _, err = net.SplitHostPort(text + ":"); err != nil {
			host = text
		}
	}
	_, notIP := netip.ParseAddr(host)
	number, notPort := strconv.ParseUint(cmp.Or(port, "0"), 10, 16)
	if notPort != nil || notIP != nil && (strings.Contains(text, "[") || strings.ContainsAny(host, ":]")) ||
		host != "" && state.CheckAddress("", net.JoinHostPort(host, "1"), true) != nil {
		return fmt.Errorf("%q is no address: want HOST or HOST:PORT, with an IPv6 address in brackets", text)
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

// ownAddress is an address of this machine, and how well other machines can reach it: the
// lower the rank the better.
type ownAddress struct {
	ip   net.IP
	rank int
}

const (
	rankPrivate = iota
	rankPublic
	rankVirtual // of a bridge to containers or virtual machines on this machine
)

// virtualInterfaces are the beginnings of their names.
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

// ownAddresses lists the addresses of this machine, the best first.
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

// advertisedAddress returns the address that --advertise-address has by default. It warns if
// other machines may not reach it. A machine without a network advertises loopback, which is
// enough for a cluster of one node.
func advertisedAddress(log *slog.Logger) (string, error) {
	all, err := ownAddresses()
	if err != nil {
		return "", fmt.Errorf("--advertise-address is not set: %w", err)
	}
	if len(all) == 0 {
		log.Warn("this machine has no address that others can reach: set --advertise-address before other nodes join", "address", "127.0.0.1")
		return "127.0.0.1", nil
	}
	var choices []string
	for _, a := range all {
		if a.rank == all[0].rank {
			choices = append(choices, a.ip.String())
		}
	}
	if len(choices) > 1 || all[0].rank == rankVirtual {
		log.Warn("it is a guess which address other nodes reach this one at: set --advertise-address", "address", choices[0], "choices", strings.Join(choices, ", "))
	}
	return choices[0], nil
}
