package door

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/network"
)

const (
	// lookupTimeout allows for several unresponsive name servers, each of which costs 5s.
	lookupTimeout = time.Minute
	// refreshWait is how long a DNS lookup may take before the cached result is used.
	refreshWait = 500 * time.Millisecond
	// maxHosts is the maximum number of cached host names.
	maxHosts = 4096
)

// hostCache resolves host names independently of connection timeouts. A lookup continues after its
// caller gives up, so that the next attempt finds the result. The last result is used while the
// name servers are slow or down.
type hostCache struct {
	mu    sync.Mutex
	hosts map[string]*host
}

type host struct {
	addresses []net.IPAddr
	responded bool          // whether a name server has responded, even if only with NXDOMAIN
	err       error         // error from the last lookup
	began     time.Time     // start time of the running lookup
	done      chan struct{} // closed when the running lookup ends; nil if no lookup is running
}

// hostNames is the DNS cache. It is process-wide, like the resolver that it uses.
var hostNames = hostCache{hosts: map[string]*host{}}

// Lookup returns the addresses of a host name. The caller must not change them.
func Lookup(ctx context.Context, name string) ([]net.IPAddr, error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []net.IPAddr{{IP: ip.AsSlice(), Zone: ip.Zone()}}, nil
	}
	h, before := hostNames.refresh(name)
	var slow <-chan time.Time
	if len(before.addresses) > 0 {
		slow = time.After(refreshWait - time.Since(before.began))
	}
	select {
	case <-before.done:
	case <-slow:
	case <-ctx.Done():
		return nil, fmt.Errorf("lookup %s: the name servers have not responded yet: %w", name, ctx.Err())
	}
	hostNames.mu.Lock()
	defer hostNames.mu.Unlock()
	if len(h.addresses) == 0 {
		return nil, h.err
	}
	return h.addresses, nil
}

// Unresolved reports whether the host of an address was looked up and no name server has responded.
func Unresolved(address string) bool {
	name, _, _ := net.SplitHostPort(address)
	hostNames.mu.Lock()
	defer hostNames.mu.Unlock()
	h := hostNames.hosts[name]
	return h != nil && !h.responded
}

// refresh starts a lookup unless one is running. It returns the cache entry and a copy for use
// without the lock.
func (c *hostCache) refresh(name string) (*host, host) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := c.hosts[name]
	if h == nil {
		if len(c.hosts) >= maxHosts {
			maps.DeleteFunc(c.hosts, func(_ string, h *host) bool { return h.done == nil })
		}
		h = &host{}
		c.hosts[name] = h
	}
	if h.done == nil {
		h.began, h.done = time.Now(), make(chan struct{})
		go c.lookup(net.DefaultResolver, name, h)
	}
	return h, *h
}

func (c *hostCache) lookup(resolver *net.Resolver, name string, h *host) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addresses, err := resolver.LookupIPAddr(ctx, name)
	c.mu.Lock()
	defer c.mu.Unlock()
	var failure *net.DNSError
	if err == nil || errors.As(err, &failure) && failure.IsNotFound {
		h.addresses, h.responded = addresses, true
	}
	close(h.done)
	h.err, h.done = err, nil
}

// dialFirst tries the addresses in order and returns the first connection established. The time
// remaining in ctx is divided equally among the attempts.
func dialFirst(ctx context.Context, from net.Addr, addresses []net.IPAddr, port string) (net.Conn, error) {
	deadline, _ := ctx.Deadline()
	var first error
	for i, a := range addresses {
		attempt, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(addresses)-i))
		conn, err := network.Current.Dial(attempt, from, "tcp", net.JoinHostPort(a.String(), port))
		cancel()
		if err == nil {
			return conn, nil
		}
		first = cmp.Or(first, err)
	}
	return nil, first
}
