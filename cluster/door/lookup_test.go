package door

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/dns/dnsmessage"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// nameServer is a fake DNS server that resolves every IPv4 query to 127.0.0.1, unless it is
// stalled.
type nameServer struct {
	open atomic.Pointer[chan struct{}]
}

func (s *nameServer) stall() (resume func()) {
	open := make(chan struct{})
	s.open.Store(&open)
	return func() { close(open) }
}

func (s *nameServer) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	open := *s.open.Load()
	go func() {
		defer server.Close()
		var size uint16
		if binary.Read(server, binary.BigEndian, &size) != nil {
			return
		}
		raw := make([]byte, size)
		var m dnsmessage.Message
		if _, err := io.ReadFull(server, raw); err != nil || m.Unpack(raw) != nil {
			return
		}
		<-open
		m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}}}}
		}
		raw, _ = m.Pack()
		server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(raw))), raw...))
	}()
	return client, nil
}

// slowNames replaces the process's resolver, so the test must not be parallel. It returns n1's door
// and an address for n2 whose host name is not cached.
func slowNames(t *testing.T) (names *nameServer, n1 *Door, address string) {
	names, usual := new(nameServer), net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: names.dial}
	t.Cleanup(func() { net.DefaultResolver = usual })
	b := newBed(t)
	n1, _ = b.open(b.node("n1"))
	n2, _ := b.open(b.node("n2"))
	b.echo(n2, ProtocolRaft)
	address = fmt.Sprintf("n2-%d.muster.test.:%d", rand.Uint32(), n2.Addr().(*net.TCPAddr).Port)
	b.move("n2", address)
	return names, n1, address
}

func TestASlowLookupOutlivesItsCallerAndIsRemembered(t *testing.T) {
	names, n1, address := slowNames(t)
	resume := names.stall()
	impatient, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := n1.DialServer(impatient, ProtocolRaft, "n2", "")
	require.ErrorContains(t, err, "the name servers have not responded yet")
	require.True(t, Unresolved(address))

	resume()
	testkit.Until(t, "the lookup has ended", func() bool { return !Unresolved(address) })
	defer names.stall()()
	conn, err := n1.DialServer(t.Context(), ProtocolRaft, "n2", "")
	require.NoError(t, err, "the name servers are silent, but the address is known")
	defer conn.Close()
	require.NoError(t, ping(conn))
}
