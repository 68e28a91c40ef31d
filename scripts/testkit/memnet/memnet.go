// Package memnet is an in-memory network for tests in a testing/synctest bubble. It blocks only on
// channels and timers, so the virtual clock can advance. Importing it hooks into muster's "network"
// package, so that dialing or listening on a simulated address uses the in-memory network.
package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
)

// backlog is how many connections may wait for Accept.
const backlog = 1024

// link is a one-way link from one host to another.
type link struct{ from, to string }

// Net is the in-memory network of one synctest bubble.
type Net struct {
	subnet, sockets string

	mu        sync.Mutex
	listeners map[string]*listener
	conns     map[*conn]struct{}
	cut       map[link]bool
	blocked   map[link]bool
	down      map[string]bool
	changed   chan struct{} // closed and replaced whenever a link is cut or restored
	port      uint16
}

// New returns a network with its own subnet, which also serves the Unix sockets under the given
// directory. The subnet is within 127.240.0.0/12, so that code that accidentally dials through the
// operating system cannot reach other machines.
func New(sockets string) *Net {
	routes.mu.Lock()
	defer routes.mu.Unlock()
	routes.created++
	n := &Net{
		subnet: fmt.Sprintf("127.%d.%d.", 240+routes.created>>8&15, routes.created&255), sockets: sockets + "/",
		listeners: map[string]*listener{}, conns: map[*conn]struct{}{}, cut: map[link]bool{}, down: map[string]bool{}, changed: make(chan struct{}),
		blocked: map[link]bool{},
	}
	routes.nets[n.subnet], routes.nets[n.sockets] = n, n
	return n
}

// Close releases the addresses of the network.
func (n *Net) Close() {
	routes.mu.Lock()
	defer routes.mu.Unlock()
	delete(routes.nets, n.subnet)
	delete(routes.nets, n.sockets)
}

// Host returns the address of host i, from 1 to 254.
func (n *Net) Host(i int) string { return fmt.Sprintf("%s%d", n.subnet, i) }

func (n *Net) nextPort() uint16 { n.port = n.port%28000 + 1; return 32768 + n.port }

// Listen listens on a TCP port or a Unix socket. For a Unix socket, it creates an empty file at the
// socket's path.
func (n *Net) Listen(_ context.Context, kind, address string) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{net: n, conns: make(chan *conn, backlog), closed: make(chan struct{})}
	if kind == "unix" {
		l.addr = &net.UnixAddr{Net: kind, Name: address}
		if err := os.WriteFile(address, nil, 0o600); err != nil {
			return nil, err
		}
	} else {
		at, err := netip.ParseAddrPort(address)
		if err != nil {
			return nil, err
		}
		if at.Port() == 0 {
			at = netip.AddrPortFrom(at.Addr(), n.nextPort())
		}
		l.addr = net.TCPAddrFromAddrPort(at)
	}
	if n.listeners[l.addr.String()] != nil {
		return nil, &net.OpError{Op: "listen", Net: kind, Addr: l.addr, Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	n.listeners[l.addr.String()] = l
	return l, nil
}

func hostOf(address string) string { host, _, _ := net.SplitHostPort(address); return host }

// Dial connects to an address. It waits while the link is blocked, or cut in either direction, as for a lost SYN.
// Without a source address the connection comes from 127.0.0.1, whose links are never cut.
func (n *Net) Dial(ctx context.Context, from net.Addr, kind, address string) (net.Conn, error) {
	here, there := "127.0.0.1", hostOf(address)
	if from != nil {
		here = hostOf(from.String())
	}
	n.mu.Lock()
	for n.cut[link{here, there}] || n.cut[link{there, here}] || n.blocked[link{here, there}] {
		changed := n.changed
		n.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: kind, Err: os.ErrDeadlineExceeded}
		}
		n.mu.Lock()
	}
	defer n.mu.Unlock()
	l := n.listeners[address]
	if l == nil || n.down[here] || n.down[there] || len(l.conns) == backlog {
		return nil, refused(kind, address)
	}
	var local net.Addr = &net.TCPAddr{IP: net.ParseIP(here), Port: int(n.nextPort())}
	if kind == "unix" {
		local = &net.UnixAddr{Net: kind, Name: "@"}
	}
	up, down := newPipe(), newPipe()
	client := &conn{net: n, link: link{here, there}, dialed: link{here, there}, local: local, remote: l.addr, in: down, out: up}
	server := &conn{net: n, link: link{there, here}, dialed: client.dialed, local: l.addr, remote: local, in: up, out: down}
	n.conns[client], n.conns[server] = struct{}{}, struct{}{}
	l.conns <- server
	return client, nil
}

// refused returns the error that the operating system returns when nothing listens on
// an address.
func refused(kind, address string) error {
	var addr net.Addr = &net.UnixAddr{Net: kind, Name: address}
	errno := syscall.ECONNREFUSED
	if at, err := netip.ParseAddrPort(address); err == nil {
		addr = net.TCPAddrFromAddrPort(at)
	} else if _, err := os.Stat(address); err != nil {
		errno = syscall.ENOENT
	}
	return &net.OpError{Op: "dial", Net: kind, Addr: addr, Err: os.NewSyscallError("connect", errno)}
}

// Cut cuts or restores the link from one host to another. As with TCP, bytes sent while the link is
// cut are delivered when it is restored.
func (n *Net) Cut(from, to string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[link{from, to}] = cut
	n.updateConns(from, to)
}

// Block drops or restores the packets of the connections that one host opens to another, like a firewall in front of a
// port. It affects existing connections too, but none that the other host opens.
func (n *Net) Block(from, to string, blocked bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked[link{from, to}] = blocked
	n.updateConns(from, to)
}

// updateConns applies the faults between two hosts to their connections, and wakes the waiting dials. It needs mu.
func (n *Net) updateConns(a, b string) {
	for c := range n.conns {
		back := link{c.link.to, c.link.from}
		if c.link == (link{a, b}) || back == (link{a, b}) {
			c.out.change(func() { c.out.held = n.cut[c.link] || n.blocked[c.dialed] })
			c.in.change(func() { c.in.held = n.cut[back] || n.blocked[c.dialed] })
		}
	}
	close(n.changed)
	n.changed = make(chan struct{})
}

// SetDown marks a host as down or up. Marking it down resets its connections and refuses new ones.
func (n *Net) SetDown(host string, down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down[host] = down
	for c := range n.conns {
		if down && c.link.from == host {
			c.in.change(func() { c.in.reset = true })
			c.out.change(func() { c.out.reset = true })
		}
	}
}

// Open returns the number of connection ends that have not been closed.
func (n *Net) Open() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.conns)
}

type listener struct {
	net    *Net
	addr   net.Addr
	conns  chan *conn
	closed chan struct{}
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: l.addr.Network(), Addr: l.addr, Err: net.ErrClosed}
	}
}

func (l *listener) Close() error {
	l.net.mu.Lock()
	if l.net.listeners[l.addr.String()] == l {
		delete(l.net.listeners, l.addr.String())
		close(l.closed)
		if l.addr.Network() == "unix" {
			_ = os.Remove(l.addr.String())
		}
	}
	l.net.mu.Unlock()
	for {
		select {
		case c := <-l.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}
