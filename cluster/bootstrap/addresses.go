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

// DefaultPort is that of the member door.
const DefaultPort = "19391"

// SplitList reads the value of --join: addresses or names, with or without a port, with
// commas, semicolons or blanks between them.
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
		return "", "", fmt.Errorf("%q is no address: want HOST or HOST:PORT", entry)
	}
	return net.SplitHostPort(address)
}

// lookupTimeout bounds the lookup of a name: others wait for this node's list. A slower
// lookup continues, and its result is used the next time.
const lookupTimeout = time.Second

// Resolve replaces names by all their addresses. A name without an address stays: nobody
// answers there. Many systems give their own name a loopback address; it is replaced by self,
// because the list is for other nodes, too.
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
