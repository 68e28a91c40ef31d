package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// maxIdleBuffer is the largest buffer capacity that an empty pipe retains, in bytes.
const maxIdleBuffer = 4 << 10

// pipe is one direction of a connection. Its buffer is unbounded so that writes never block,
// because TLS holds a mutex while it writes, and the virtual clock stops while a goroutine waits
// for a mutex.
type pipe struct {
	mu           sync.Mutex
	data         bytes.Buffer
	held         bool // whether the link is cut, which withholds the buffered data from the reader
	writerClosed bool
	readerClosed bool
	reset        bool
	deadline     time.Time
	changed      chan struct{}
	timer        *time.Timer // wakes the reader at the deadline
}

func newPipe() *pipe { return &pipe{changed: make(chan struct{}, 1)} }

// change calls f under the lock and wakes the reader.
func (p *pipe) change(f func()) {
	p.mu.Lock()
	f()
	p.mu.Unlock()
	p.wake()
}

func (p *pipe) wake() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// read reads without blocking. It returns 0 and no error if the reader has to wait.
func (p *pipe) read(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.readerClosed:
		err = net.ErrClosed
	case !p.deadline.IsZero() && !time.Now().Before(p.deadline):
		err = os.ErrDeadlineExceeded
	case p.held:
	case p.data.Len() > 0:
		n, _ = p.data.Read(b)
		if p.data.Len() == 0 && p.data.Cap() > maxIdleBuffer {
			p.data = bytes.Buffer{}
		}
	case p.reset:
		err = syscall.ECONNRESET
	case p.writerClosed:
		err = io.EOF
	}
	return n, err
}

// conn is one end of a connection.
type conn struct {
	net           *Net
	link          link
	dialed        link // from the client to the server
	local, remote net.Addr
	in, out       *pipe
}

func (c *conn) wrap(op string, err error) error {
	if err == nil || err == io.EOF { //nolint:errorlint // io.EOF is never wrapped
		return err
	}
	return &net.OpError{Op: op, Net: c.local.Network(), Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) Read(b []byte) (int, error) {
	for {
		if n, err := c.in.read(b); n > 0 || err != nil || len(b) == 0 {
			if err != nil {
				c.in.wake() // Pass the wakeup on to any concurrent reader.
			}
			return n, c.wrap("read", err)
		}
		<-c.in.changed
	}
}

func (c *conn) Write(b []byte) (n int, err error) {
	p := c.out
	p.change(func() {
		switch {
		case p.writerClosed:
			err = net.ErrClosed
		case p.reset:
			err = syscall.EPIPE
		case p.readerClosed && !p.held: // as with TCP, the first write to a closed peer succeeds
			n, p.reset = len(b), true
		default:
			n, _ = p.data.Write(b)
		}
	})
	return n, c.wrap("write", err)
}

func (c *conn) Close() error {
	_ = c.SetReadDeadline(time.Time{})
	c.in.change(func() { c.in.readerClosed = true })
	c.out.change(func() { c.out.writerClosed = true })
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	delete(c.net.conns, c)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	p := c.in
	p.mu.Lock()
	defer p.mu.Unlock()
	switch p.deadline = t; {
	case t.IsZero():
		if p.timer != nil {
			p.timer.Stop()
		}
	case p.timer == nil:
		p.timer = time.AfterFunc(time.Until(t), p.wake)
	default:
		p.timer.Reset(time.Until(t))
	}
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return c.local }
func (c *conn) RemoteAddr() net.Addr             { return c.remote }
