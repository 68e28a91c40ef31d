package listener

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"time"
)

// FirstByteTimeout is how long a new connection may wait before sending its first byte.
const FirstByteTimeout = 10 * time.Second

// tlsHandshake is the first byte of a TLS connection: record type 22.
const tlsHandshake = 0x16

// Dual accepts TLS and plaintext connections on one port. It uses TLS if the connection
// starts with a TLS handshake.
type Dual struct {
	net.Listener
	config *tls.Config
	ready  chan net.Conn
	closed context.Context // context that is canceled when the listener is closed
	stop   context.CancelFunc
}

// NewDual starts accepting connections from l. TLS connections use config.
func NewDual(l *Limited, config *tls.Config) *Dual {
	d := &Dual{Listener: l, config: config, ready: make(chan net.Conn)}
	d.closed, d.stop = context.WithCancel(context.Background())
	go d.accept()
	return d
}

func (d *Dual) accept() {
	for {
		c, err := d.Listener.Accept()
		if err != nil { // a Limited listener fails only when it is closed
			d.stop()
			return
		}
		go d.detect(c)
	}
}

// detect reads the first byte of a connection to choose between TLS and plaintext. It may block for
// FirstByteTimeout.
func (d *Dual) detect(c net.Conn) {
	_ = c.SetReadDeadline(time.Now().Add(FirstByteTimeout))
	var b [1]byte
	if _, err := c.Read(b[:]); err != nil {
		c.Close()
		return
	}
	_ = c.SetReadDeadline(time.Time{})
	var conn net.Conn = &peekedConn{c, io.MultiReader(bytes.NewReader(b[:]), c)}
	if b[0] == tlsHandshake {
		conn = tls.Server(conn, d.config)
	}
	select {
	case d.ready <- conn:
	case <-d.closed.Done():
		c.Close()
	}
}

// Accept implements net.Listener.
func (d *Dual) Accept() (net.Conn, error) {
	select {
	case c := <-d.ready:
		return c, nil
	case <-d.closed.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (d *Dual) Close() error {
	d.stop()
	return d.Listener.Close()
}

// peekedConn is a connection that replays its first byte, which was already read to detect TLS.
type peekedConn struct {
	net.Conn
	all io.Reader
}

func (p *peekedConn) Read(b []byte) (int, error) {
	return p.all.Read(b)
}
