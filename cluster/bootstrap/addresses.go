package bootstrap

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/door"

	"github.com/muster-metrics/muster/cluster/state"
)

// DefaultPort is the default member port.
const DefaultPort = "19391"

// SplitList parses the value of --join: IP addresses or host names, with optional ports, separated
// by commas, semicolons or white space.
func SplitList(text string) ([]string, error) {
	var out []string
	for _, entry := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(",; \n\t\r", r) }) {
		host, port, err := splitEntry(entry)
		if err != nil {
			return nil, err
		}
		if at := net.JoinHostPort(host, port); !slices.Contains(out, at) {
			out = append(out, at)
		}
	}
	return out, nil
}

func splitEntry(entry string) (host, port string, err error) {
	if ip := net.ParseIP(strings.Trim(entry, "[]")); ip != nil {
		return ip.String(), DefaultPort, nil
	}
	address := entry
	if !strings.Contains(entry, ":") {
		address += ":" + DefaultPort
	}
	if state.CheckAddress("", address, true) != nil {
		return "", "", fmt.Errorf("invalid address %q: want HOST or HOST:PORT", entry)
	}
	return net.SplitHostPort(address)
}

// lookupTimeout limits DNS lookups, because peers are waiting for this node's address list. A
// slower lookup continues, and its result is used the next time.
const lookupTimeout = time.Second

// Resolve replaces each host name by all its IP addresses. A name that does not resolve is kept and
// counts as unreachable. Many systems resolve their own name to a loopback address; that is
// replaced by the node's own address (the self parameter), because the list is also sent to other
// nodes.
func Resolve(ctx context.Context, list []string, self string) []string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]string, len(list))
	var lookups sync.WaitGroup
	for i, at := range list {
		found[i] = []string{at}
		host, port, err := net.SplitHostPort(at)
		if err != nil || net.ParseIP(host) != nil {
			continue
		}
		lookups.Go(func() {
			addresses, err := door.Lookup(ctx, host)
			if err != nil || len(addresses) == 0 {
				return
			}
			found[i] = nil
			for _, a := range addresses {
				if a.IP.IsLoopback() {
					found[i] = append(found[i], self)
				} else {
					found[i] = append(found[i], net.JoinHostPort(a.String(), port))
				}
			}
			slices.Sort(found[i])
		})
	}
	lookups.Wait()
	var out []string
	for _, at := range slices.Concat(found...) {
		if !slices.Contains(out, at) {
			out = append(out, at)
		}
	}
	return out
}
