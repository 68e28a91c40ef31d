package memnet

import (
	"context"
	"net"
	"strings"
	"sync"

	"github.com/muster-metrics/muster/cluster/network"
)

// router dispatches each address to the Net that owns it, and all other addresses to the operating
// system. This lets tests on the virtual clock and on the real clock run side by side.
type router struct {
	mu      sync.Mutex
	created int
	nets    map[string]*Net // keyed by subnet prefix and by socket directory
}

var routes = &router{nets: map[string]*Net{}}

func init() { network.Current = routes }

func (r *router) owner(address string) network.Network {
	r.mu.Lock()
	defer r.mu.Unlock()
	for prefix, n := range r.nets {
		if strings.HasPrefix(address, prefix) {
			return n
		}
	}
	return network.System{}
}

func (r *router) Listen(ctx context.Context, kind, address string) (net.Listener, error) {
	return r.owner(address).Listen(ctx, kind, address)
}

func (r *router) Dial(ctx context.Context, from net.Addr, kind, address string) (net.Conn, error) {
	return r.owner(address).Dial(ctx, from, kind, address)
}
