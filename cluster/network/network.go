// Package network is the one place where nodes and commands listen and dial, so that tests can
// replace the system's network with a network in memory.
package network

import (
	"context"
	"net"
)

// Network creates listeners and outgoing connections.
type Network interface {
	Listen(ctx context.Context, kind, address string) (net.Listener, error)
	// Dial connects to address. The from parameter is the address of the dialing node's member
	// port, or nil.
	Dial(ctx context.Context, from net.Addr, kind, address string) (net.Conn, error)
}

// Current is the network that this process uses. Only tests replace it, before they start.
var Current Network = System{}

// Listen opens a port or a socket on the current network.
func Listen(ctx context.Context, kind, address string) (net.Listener, error) {
	return Current.Listen(ctx, kind, address)
}

// Dial connects a client to a port or a socket on the current network.
func Dial(ctx context.Context, kind, address string) (net.Conn, error) {
	return Current.Dial(ctx, nil, kind, address)
}

// System is the operating system's network.
type System struct{}

// Listen opens a port or a socket.
func (System) Listen(ctx context.Context, kind, address string) (net.Listener, error) {
	return new(net.ListenConfig).Listen(ctx, kind, address)
}

// Dial connects to a port or a socket. The system chooses the source address.
func (System) Dial(ctx context.Context, _ net.Addr, kind, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, kind, address)
}
