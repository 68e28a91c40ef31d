package consensus

import (
	"errors"
	"net"
	"os"
	"time"
)

// In the protocol raft/2, the receiver sends one byte for each complete chunk of a request, before its response. A
// write that returns proves no progress, because kernels and proxies buffer megabytes. Requests that are smaller
// than a chunk, such as heartbeats, get no acknowledgement.
const (
	chunkBytes = 4 << 10 // part of the protocol
	// minWindow and maxWindow bound the number of unacknowledged chunks.
	minWindow = 2
	maxWindow = 256
	// maxQueueDelay is the added latency above which the window shrinks. Heartbeats share the link's queue with the
	// chunks, and must return within the leader's lease.
	maxQueueDelay = 100 * time.Millisecond
	// stallTimeout replaces raftTimeout after the first acknowledgement, so that a few TCP retransmissions do not
	// restart a long transfer.
	stallTimeout = 10 * time.Second
	// minStoreRate is the rate, in bytes per second, at which a peer must store a request that it has received.
	minStoreRate = 1 << 20
)

var errCanceled = errors.New("raft request canceled by a change of leadership or membership")

// sendingConn is the dialing end of a raft/2 connection. Its requests time out only if they make no progress. It
// carries one request at a time.
type sendingConn struct {
	net.Conn
	// mayContinue reports whether a request may last longer than raftTimeout.
	mayContinue func() bool

	began      time.Time
	sent       int           // bytes of the current request
	unacked    []time.Time   // send time of each unacknowledged chunk
	window     int           // limit on len(unacked)
	minLatency time.Duration // shortest time until an acknowledgement
	timeout    time.Duration // timeout of the next acknowledgement
}

// SetDeadline starts a request. The Raft library calls it once before each request; its deadline is ignored.
func (c *sendingConn) SetDeadline(time.Time) error {
	c.began = time.Now()
	c.sent = 0
	c.window = minWindow
	c.minLatency = stallTimeout
	c.timeout = raftTimeout
	return nil
}

// Write sends a part of the request, and waits for acknowledgements while the window is full.
func (c *sendingConn) Write(b []byte) (int, error) {
	written := 0
	for written < len(b) {
		if err := c.awaitAcks(c.window - 1); err != nil {
			return written, err
		}
		if err := c.SetWriteDeadline(time.Now().Add(raftTimeout)); err != nil {
			return written, err
		}
		size := min(len(b)-written, chunkBytes-c.sent%chunkBytes)
		n, err := c.Conn.Write(b[written : written+size])
		written += n
		c.sent += n
		if err != nil {
			return written, err
		}
		if c.sent%chunkBytes == 0 {
			c.unacked = append(c.unacked, time.Now())
		}
	}
	return written, nil
}

// Read reads the response, which follows the last acknowledgement.
func (c *sendingConn) Read(b []byte) (int, error) {
	if err := c.awaitAcks(0); err != nil {
		return 0, err
	}
	return c.readWithin(b, c.timeout+time.Duration(c.sent/minStoreRate)*time.Second)
}

// awaitAcks reads acknowledgements until at most limit chunks are unacknowledged, and adapts the window.
func (c *sendingConn) awaitAcks(limit int) error {
	for len(c.unacked) > limit {
		var ack [1]byte
		if _, err := c.readWithin(ack[:], c.timeout); err != nil {
			return err
		}
		latency := time.Since(c.unacked[0])
		c.unacked = c.unacked[1:]
		c.timeout = stallTimeout
		c.minLatency = min(c.minLatency, latency)
		if latency > c.minLatency+maxQueueDelay {
			c.window = max(c.window-1, minWindow)
		} else {
			c.window = min(c.window+1, maxWindow)
		}
	}
	return nil
}

// readWithin reads with a timeout. It checks for cancellation at least once per raftTimeout.
func (c *sendingConn) readWithin(b []byte, timeout time.Duration) (int, error) {
	for ; timeout > 0; timeout -= raftTimeout {
		if time.Since(c.began) >= raftTimeout && !c.mayContinue() {
			return 0, errCanceled
		}
		if err := c.SetReadDeadline(time.Now().Add(min(timeout, raftTimeout))); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	return 0, os.ErrDeadlineExceeded
}

// receivingConn is the accepting end of a raft/2 connection.
type receivingConn struct {
	net.Conn
	unacked int // bytes of the current request since the last acknowledged chunk
}

// Read reads a part of a request and acknowledges each chunk that it completes.
func (c *receivingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.unacked += n
	if err == nil && c.unacked >= chunkBytes {
		_, err = c.Conn.Write(make([]byte, c.unacked/chunkBytes))
		c.unacked %= chunkBytes
	}
	if err != nil {
		_ = c.Close() // the rest of an interrupted snapshot must not be decoded as a request
	}
	return n, err
}

// Write sends the response, which ends the request.
func (c *receivingConn) Write(b []byte) (int, error) {
	c.unacked = 0
	return c.Conn.Write(b)
}
