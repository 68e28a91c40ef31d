package fleet

import (
	"context"
	"fmt"
	"net"
	"strconv"
)

// reserved holds listeners on free ports until all ports of a node are chosen, so that the
// kernel does not assign the same port twice.
type reserved []net.Listener

// take reserves a port on the host, the preferred port if it is free, and stores the resulting
// address in *to.
func (r *reserved) take(to *string, host string, usual int) error {
	var lc net.ListenConfig
	for _, port := range []int{usual, 0} {
		l, err := lc.Listen(context.Background(), "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err != nil {
			continue
		}
		*r = append(*r, l)
		*to = l.Addr().String()
		return nil
	}
	return fmt.Errorf("no free port on %s", host)
}

func (r *reserved) release() {
	for _, l := range *r {
		l.Close()
	}
}

// canListenOn reports whether host is an address of this machine.
func canListenOn(host string) bool {
	var r reserved
	defer r.release()
	return r.take(new(string), host, 0) == nil
}
