package admin

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/user"

	"github.com/muster-metrics/muster/cluster/state"
)

// socketPeer identifies the process that connected to the Unix socket.
type socketPeer struct{ uid, pid int }

type socketPeerKey struct{}

// ConnContext implements http.Server.ConnContext for the admin API. It records the user and the
// process behind a Unix socket connection, so that events can name them.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	unix, ok := c.(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := unix.SyscallConn()
	if err != nil {
		return ctx
	}
	var peer socketPeer
	var peerErr error
	err = raw.Control(func(fd uintptr) { peer, peerErr = peerOfSocket(int(fd)) })
	if err != nil || peerErr != nil {
		return ctx
	}
	return context.WithValue(ctx, socketPeerKey{}, peer)
}

// socketCaller returns the caller of a request on the Unix socket. Its name is "local" if the
// operating system does not report the user.
func socketCaller(r *http.Request) caller {
	p, ok := r.Context().Value(socketPeerKey{}).(socketPeer)
	if !ok {
		return caller{"local", state.LocalSource, admin}
	}
	uid := fmt.Sprint(p.uid)
	name := "uid " + uid
	if u, err := user.LookupId(uid); err == nil && u.Username != "" {
		name = u.Username
	}
	return caller{name, state.LocalSource + ", uid " + uid + ", pid " + fmt.Sprint(p.pid), admin}
}
