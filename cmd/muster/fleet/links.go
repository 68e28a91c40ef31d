package fleet

import (
	"context"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// Links controls the connections between the nodes' peer ports. A proxy at each node's advertised
// address identifies the calling node. A cut link withholds data, which simulates packet loss, and
// delivers the data when the link is healed.
type Links struct {
	mu      sync.Mutex
	healed  *sync.Cond
	cut     map[link]bool
	nodes   map[string]*Node
	conns   map[*proxiedConn]bool
	proxies []net.Listener
	closed  bool
	held    int
	running sync.WaitGroup
}

// link is one direction of the network between two nodes.
type link struct{ from, to string }

// proxiedConn is a connection from one node to another, through a proxy.
type proxiedConn struct {
	caller, door   net.Conn
	server, client string // names of the node that accepted the connection and of the node that opened it
}

func newLinks() *Links {
	w := &Links{cut: map[link]bool{}, nodes: map[string]*Node{}, conns: map[*proxiedConn]bool{}}
	w.healed = sync.NewCond(&w.mu)
	return w
}

// Cut blocks traffic from one node to another. The opposite direction still works.
func (w *Links) Cut(from, to string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut[link{from, to}] = true
}

// Heal restores all cut links except the links of the named nodes. If the `broken` argument is
// true, it closes the connections over cut links, like a firewall that has dropped their state.
func (w *Links) Heal(broken bool, but ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if broken {
		for c := range w.conns {
			if w.cut[link{c.client, c.server}] || w.cut[link{c.server, c.client}] {
				c.close()
			}
		}
	}
	maps.DeleteFunc(w.cut, func(l link, _ bool) bool { return !slices.Contains(but, l.from) && !slices.Contains(but, l.to) })
	w.healed.Broadcast()
}

// Isolate cuts the outgoing links, the incoming links or both between n and the given nodes.
func (w *Links) Isolate(n *Node, others []*Node, out, in bool) {
	for _, o := range others {
		if out && o != n {
			w.Cut(n.Name, o.Name)
		}
		if in && o != n {
			w.Cut(o.Name, n.Name)
		}
	}
}

// listen starts the proxy of a node and returns the address to advertise.
func (w *Links) listen(n *Node, address string) (string, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(context.Background(), "tcp", address)
	if err != nil {
		return "", err
	}
	w.mu.Lock()
	w.nodes[n.Name] = n
	w.proxies = append(w.proxies, l)
	w.mu.Unlock()
	w.running.Go(func() { w.serve(l, n) })
	return l.Addr().String(), nil
}

func (w *Links) serve(l net.Listener, n *Node) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		w.running.Go(func() { w.join(conn, n) })
	}
}

// join forwards one incoming connection to the node's real peer port.
func (w *Links) join(caller net.Conn, n *Node) {
	client, err := w.callerOf(caller)
	if err != nil { // the caller has already closed the connection
		caller.Close()
		return
	}
	// Dialing a stopped node fails immediately.
	dialer := net.Dialer{Timeout: time.Second}
	door, err := dialer.DialContext(context.Background(), "tcp", n.door)
	if err != nil {
		caller.Close()
		return
	}
	c := &proxiedConn{caller: caller, door: door, client: client, server: n.Name}
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		c.close()
		return
	}
	w.conns[c] = true
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		delete(w.conns, c)
		w.mu.Unlock()
		c.close()
	}()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.carry(door, caller, link{client, n.Name})
		c.close()
	}()
	w.carry(caller, door, link{n.Name, client})
	c.close()
	<-done
}

// carry copies data in one direction of a connection, and blocks while the link is cut.
func (w *Links) carry(to io.Writer, from io.Reader, l link) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if !w.await(l) {
			return
		}
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// heldTime is how long a simulated network partition withholds data before the proxy closes the
// connection. By then both ends have abandoned the connection, and thousands of such connections
// would slow the proxies.
const heldTime = 40 * time.Second

// await blocks while the link between two nodes is cut. It returns false if the connection has
// ended.
func (w *Links) await(l link) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.cut[l] {
		return !w.closed
	}
	w.held++
	lost := false
	timer := time.AfterFunc(heldTime, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		lost = true
		w.healed.Broadcast()
	})
	defer timer.Stop()
	for w.cut[l] && !w.closed && !lost {
		w.healed.Wait()
	}
	return !w.closed && !lost
}

// Held returns the number of times that a cut link has blocked traffic.
func (w *Links) Held() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.held
}

func (c *proxiedConn) close() {
	c.caller.Close()
	c.door.Close()
}

// Close closes all connections and proxies.
func (w *Links) Close() {
	w.mu.Lock()
	w.closed = true
	for _, l := range w.proxies {
		l.Close()
	}
	for c := range w.conns {
		c.close()
	}
	w.healed.Broadcast()
	w.mu.Unlock()
	w.running.Wait()
}
