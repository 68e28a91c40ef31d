package testkit

import (
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
)

// connect returns both ends of a connection from host 1 to host 2.
func connect(t *testing.T) (client, server net.Conn) {
	w := WorldOf(t)
	l, err := network.Listen(t.Context(), "tcp", w.Host(2)+":0")
	require.NoError(t, err)
	defer l.Close()
	client, err = network.Current.Dial(t.Context(), &net.TCPAddr{IP: net.ParseIP(w.Host(1))}, "tcp", l.Addr().String())
	require.NoError(t, err)
	server, err = l.Accept()
	require.NoError(t, err)
	return client, server
}

func TestACutLinkDeliversItsBytesLater(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		w := WorldOf(t)
		client, server := connect(t)
		w.Cut(w.Host(1), w.Host(2), true)
		_, err := client.Write([]byte("late"))
		require.NoError(t, err)
		require.NoError(t, client.Close())

		require.NoError(t, server.SetReadDeadline(time.Now().Add(time.Hour)))
		_, err = server.Read(make([]byte, 1))
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = network.Current.Dial(ctx, server.LocalAddr(), "tcp", w.Host(1)+":1")
		require.ErrorIs(t, err, os.ErrDeadlineExceeded, "a handshake needs both directions")

		w.Cut(w.Host(1), w.Host(2), false)
		require.NoError(t, server.SetReadDeadline(time.Time{}))
		text, err := io.ReadAll(server)
		require.NoError(t, err)
		require.Equal(t, "late", string(text))
		require.Equal(t, 1, w.Open())
	})
}

func TestAHostThatIsDownResetsItsConnections(t *testing.T) {
	Bubble(t, func(t *testing.T) {
		w := WorldOf(t)
		client, _ := connect(t)
		w.SetDown(w.Host(2), true)
		_, err := client.Read(make([]byte, 1))
		require.ErrorIs(t, err, syscall.ECONNRESET)
		_, err = network.Dial(t.Context(), "tcp", client.RemoteAddr().String())
		require.ErrorIs(t, err, syscall.ECONNREFUSED)
	})
}
