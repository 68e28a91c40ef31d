package fleet

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// callerOf finds the node that has opened a connection, by the sockets of its process:
// all nodes call from the same address.
func (w *Links) callerOf(conn net.Conn) (string, error) {
	inode, err := inodeOfPeer(conn)
	if err != nil {
		return "", err
	}
	socket := fmt.Sprintf("socket:[%d]", inode)
	w.mu.Lock()
	nodes := slices.Collect(maps.Values(w.nodes))
	w.mu.Unlock()
	for _, n := range nodes {
		p, err := procfs.NewProc(n.PID())
		if err != nil {
			continue
		}
		if files, err := p.FileDescriptorTargets(); err == nil && slices.Contains(files, socket) {
			return n.Name, nil
		}
	}
	return "", errors.New("no node holds the other end")
}

// socketQuestion is a netlink message with an inet_diag_req_v2, see sock_diag(7).
type socketQuestion struct {
	unix.NlMsghdr
	Family, Protocol      uint8
	_                     [6]byte
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	_                     [4]byte
	Cookie                int64 // -1: any
}

// inodeAt is where the answer, an inet_diag_msg, has the inode.
const inodeAt = unix.SizeofNlMsghdr + 68

// inodeOfPeer asks the kernel for the socket at the other end of a local IPv4 connection. /proc/net/tcp
// lists all sockets of the machine, which is slow, and leaves out some while others close.
func inodeOfPeer(conn net.Conn) (uint32, error) {
	local, err1 := netip.ParseAddrPort(conn.RemoteAddr().String())
	remote, err2 := netip.ParseAddrPort(conn.LocalAddr().String())
	if err := errors.Join(err1, err2); err != nil {
		return 0, err
	}
	q := socketQuestion{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Cookie: -1}
	q.NlMsghdr = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(q.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(q.RemotePort[:], remote.Port())
	copy(q.Local[:], local.Addr().AsSlice())
	copy(q.Remote[:], remote.Addr().AsSlice())
	question, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, question); err != nil {
		return 0, err
	}
	answer := make([]byte, 1024)
	n, err := unix.Read(fd, answer)
	if err != nil {
		return 0, err
	}
	if n < inodeAt+4 || binary.NativeEndian.Uint16(answer[4:]) != unix.SOCK_DIAG_BY_FAMILY {
		return 0, fmt.Errorf("the kernel knows no socket from %s to %s", local, remote)
	}
	return binary.NativeEndian.Uint32(answer[inodeAt:]), nil
}
