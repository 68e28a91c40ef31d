package fleet

import (
	"fmt"
	"net"
	"os"
	"testing"
)

func TestTheOtherEndOfAConnectionIsFound(t *testing.T) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.2:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	caller, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer caller.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	file, err := caller.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	want, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", file.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	if inode, err := inodeOfPeer(accepted); err != nil || fmt.Sprintf("socket:[%d]", inode) != want {
		t.Errorf("inode %d, %v; the caller has %s", inode, err, want)
	}
}
