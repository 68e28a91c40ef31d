package door

import (
	"net"
	"sync"
)

// listener is a net.Listener for the connections of one protocol.
type listener struct {
	door     *Door
	protocol string
	conns    chan *Conn
	closed   chan struct{}
	once     sync.Once
}

func newListener(d *Door, protocol string, backlog int) *listener {
	return &listener{door: d, protocol: protocol, conns: make(chan *Conn, backlog), closed: make(chan struct{})}
}

// Accept waits for a connection. It returns ErrClosed after Close.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, ErrClosed
	default:
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, ErrClosed
	}
}

// Close closes the listener of this protocol and the connections in its backlog. The door
// stays open.
func (l *listener) Close() error {
	l.door.mu.Lock()
	if l.door.listeners[l.protocol] == l {
		delete(l.door.listeners, l.protocol)
	}
	l.door.mu.Unlock()
	l.shut()
	return nil
}

// Addr returns the door's listen address.
func (l *listener) Addr() net.Addr {
	if a := l.door.Addr(); a != nil {
		return a
	}
	return &net.TCPAddr{}
}

func (l *listener) shut() {
	l.once.Do(func() { close(l.closed) })
	l.drain()
}

// drain closes the connections in the backlog of a closed listener.
func (l *listener) drain() {
	for {
		select {
		case c := <-l.conns:
			c.abort()
		default:
			return
		}
	}
}
