package door

import (
	"crypto/tls"
	"sync"
	"time"
)

// Conn is a connection whose handshake is complete and whose peer is authorized.
type Conn struct {
	*tls.Conn
	buffered *bufferedConn
	writing  sync.Mutex
	door     *Door // the door that tracks this connection; nil if none does
	protocol string
	peer     Identity
	keyHash  []byte
	dialled  bool
	expiry   *time.Timer
	once     sync.Once
}

// TargetServer returns the Raft server identity that the dialing node asked for, or "" if it
// accepts any of this node's identities.
func (c *Conn) TargetServer() string { return c.ConnectionState().ServerName }

// Write sends b as TLS records in as few system calls as possible.
func (c *Conn) Write(b []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	c.buffered.cork()
	n, err := c.Conn.Write(b)
	ferr := c.buffered.uncork()
	if err == nil {
		err = ferr
	}
	return n, err
}

// Close closes the connection gracefully.
func (c *Conn) Close() error {
	c.release()
	return c.Conn.Close()
}

// abort closes the connection at once, so that a peer that does not read cannot delay it.
func (c *Conn) abort() {
	c.release()
	_ = c.NetConn().Close()
}

func (c *Conn) release() {
	c.once.Do(func() {
		if c.door != nil {
			c.door.unregister(c)
		}
	})
}
