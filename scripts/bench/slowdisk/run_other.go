//go:build !linux

package slowdisk

import (
	"errors"
	"os/exec"
)

// Run fails, because only Linux has seccomp.
func (d *Disk) Run(*exec.Cmd) error { return errors.New("a slow disk needs Linux") }
