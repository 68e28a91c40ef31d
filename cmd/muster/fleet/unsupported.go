//go:build !linux

package fleet

import (
	"errors"
	"net"
	"os/exec"
	"syscall"
)

// StartProcess starts cmd in its own process group, so that Ctrl-C reaches only the parent, which
// stops its nodes in order. Only Linux also stops the process if the parent is killed.
func StartProcess(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd.Start()
}

func (*Links) callerOf(net.Conn) (string, error) {
	return "", errors.New("proxied links between nodes need Linux")
}
