package admin

import "syscall"

// peerOfSocket returns the credentials that the peer of a Unix socket had when it connected.
func peerOfSocket(fd int) (socketPeer, error) {
	cred, err := syscall.GetsockoptUcred(fd, syscall.SOL_SOCKET, syscall.SO_PEERCRED)
	if err != nil {
		return socketPeer{}, err
	}
	return socketPeer{uid: int(cred.Uid), pid: int(cred.Pid)}, nil
}
