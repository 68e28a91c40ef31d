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
	// lookupTimeout leaves room for several name servers that do not respond: each costs 5s.
	lookupTimeout = time.Minute
	// refreshWait is how long a lookup may take before the previous result is used.
	refreshWait = 500 * time.Millisecond
	// maxHosts bounds the names whose addresses are remembered.
	maxHosts = 4096
)

// hostCache resolves host names apart from the timeouts of connections. A lookup continues
// when its caller gives up, so that the next attempt finds the result, and the last result is
// used while the name servers are slow or down.
type hostCache struct {
	mu    sync.Mutex
	hosts map[string]*host
}

type host struct {
	addresses []net.IPAddr
	answered  bool          // a name server has responded, if only that the name does not exist
	err       error         // of the last lookup
	began     time.Time     // when the running lookup began
	done      chan struct{} // closed when the running lookup ends; nil: none runs
}

// hostNames is shared by the whole process, like the resolver that it asks.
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
	return h != nil && !h.answered
}

// refresh starts a lookup unless one runs. It returns the entry, and a copy of it for use without the lock.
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
		h.addresses, h.answered = addresses, true
	}
	close(h.done)
	h.err, h.done = err, nil
}

// dialFirst connects to the first of the addresses that accepts. Each gets an equal part of the
// time that is left of ctx.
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
