package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// AddDisk mounts a new ext4 file system on a directory. Its image is unlinked at once, so no exit leaves it behind.
func (n *Network) AddDisk(ctx context.Context, dir string) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	image := dir + ".img"
	defer func() { err = errors.Join(err, os.RemoveAll(image)) }()
	if err := execute(ctx, "", "mkfs.ext4", "-q", image, "16G"); err != nil {
		return err
	}
	if err := execute(ctx, "", "mount", "-o", "loop", image, dir); err != nil {
		return err
	}
	n.disks = append(n.disks, dir)
	n.setup.add(func() error { return execute(ctx, "", "umount", "--lazy", dir) })
	return nil
}

// freezeScript keeps a file system frozen until its input ends. It therefore thaws the disk even if this process is
// killed. Processes that wait for a frozen disk could not be killed.
const freezeScript = `trap '' HUP INT TERM PIPE
fsfreeze --freeze "$0" || exit
echo
read -r line
fsfreeze --unfreeze "$0"`

// Freeze blocks all writes to a disk that AddDisk has mounted.
func (n *Network) Freeze(ctx context.Context, dir string) error {
	if !slices.Contains(n.disks, dir) { // fsfreeze would freeze the machine's own disk
		return fmt.Errorf("%s is not the disk of a host", dir)
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "sh", "-c", freezeScript, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var message bytes.Buffer
	cmd.Stderr = &message
	input, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	thaw := func() error {
		if err := errors.Join(input.Close(), cmd.Wait()); err != nil {
			return fmt.Errorf("fsfreeze %s: %w: %s", dir, err, &message)
		}
		return nil
	}
	if _, err := output.Read(make([]byte, 1)); err != nil {
		return errors.Join(err, thaw())
	}
	n.faults.add(thaw)
	return nil
}
