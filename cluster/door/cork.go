package door

import (
	"bufio"
	"net"
	"sync"
)

// bufferedConn buffers reads and writes on the socket beneath TLS. A TLS record holds 16 KiB,
// messages between members are many times larger, and a system call per record costs more than
// encrypting it. All records from one Conn.Write are therefore sent together.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader // needs no lock: crypto/tls reads from one goroutine at a time

	mu     sync.Mutex
	corked bool
	out    []byte
	err    error // error from an earlier flush
}

const (
	readBuffer = 64 << 10
	maxCorked  = 256 << 10 // buffer size in bytes that triggers a flush
)

func newBufferedConn(c net.Conn) *bufferedConn {
	return &bufferedConn{Conn: c, in: bufio.NewReaderSize(c, readBuffer)}
}

func (l *bufferedConn) Read(b []byte) (int, error) { return l.in.Read(b) }

// Write buffers b between calls to cork and uncork, and otherwise writes it directly to the socket.
func (l *bufferedConn) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.corked {
		return l.Conn.Write(b)
	}
	l.out = append(l.out, b...)
	if len(l.out) < maxCorked {
		return len(b), nil
	}
	return len(b), l.flush()
}

// cork starts buffering writes.
func (l *bufferedConn) cork() {
	l.mu.Lock()
	l.corked = true
	l.mu.Unlock()
}

// uncork stops buffering writes and flushes the buffer.
func (l *bufferedConn) uncork() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.corked = false
	return l.flush()
}

// flush writes the buffer to the socket. Errors are sticky, because after a partial TLS record the
// peer cannot decode anything further.
func (l *bufferedConn) flush() error {
	if l.err != nil || len(l.out) == 0 {
		return l.err
	}
	_, l.err = l.Conn.Write(l.out)
	l.out = l.out[:0]
	return l.err
}
