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

// callerOf returns the name of the node that opened conn. All nodes dial from the same address, so
// it searches the open sockets of their processes.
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
	return "", errors.New("the connection was not opened by a node")
}

// socketDiagRequest is a netlink message with an inet_diag_req_v2, see sock_diag(7).
type socketDiagRequest struct {
	unix.NlMsghdr
	Family, Protocol      uint8
	_                     [6]byte
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	_                     [4]byte
	Cookie                int64 // -1 matches any socket
}

// inodeAt is the offset of the inode in the response, an inet_diag_msg.
const inodeAt = unix.SizeofNlMsghdr + 68

// inodeOfPeer returns the inode of the socket at the other end of a local IPv4 connection. It uses
// netlink because /proc/net/tcp is slow and omits sockets while others are closing.
func inodeOfPeer(conn net.Conn) (uint32, error) {
	local, err1 := netip.ParseAddrPort(conn.RemoteAddr().String())
	remote, err2 := netip.ParseAddrPort(conn.LocalAddr().String())
	if err := errors.Join(err1, err2); err != nil {
		return 0, err
	}
	q := socketDiagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, Cookie: -1}
	q.NlMsghdr = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	binary.BigEndian.PutUint16(q.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(q.RemotePort[:], remote.Port())
	copy(q.Local[:], local.Addr().AsSlice())
	copy(q.Remote[:], remote.Addr().AsSlice())
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, request); err != nil {
		return 0, err
	}
	response := make([]byte, 1024)
	n, err := unix.Read(fd, response)
	if err != nil {
		return 0, err
	}
	if n < inodeAt+4 || binary.NativeEndian.Uint16(response[4:]) != unix.SOCK_DIAG_BY_FAMILY {
		return 0, fmt.Errorf("no socket from %s to %s found", local, remote)
	}
	return binary.NativeEndian.Uint32(response[inodeAt:]), nil
}
