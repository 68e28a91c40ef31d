// Package hosts gives processes a network namespace and a disk of their own, and breaks both. It needs root on Linux.
//
//	private.go  runs the program again in private namespaces, which the kernel removes when their processes exit
//	network.go  the hosts, the router between them, and faults of links
//	delay.go    delays packets without netem, which some kernels lack
//	disk.go     disks that can hang
package hosts

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// privateVariable is set in the environment of the process that Rerun starts.
const privateVariable = "ROBUST_PRIVATE_NAMESPACES"

// Missing returns a requirement of this package that the machine lacks, or "".
func Missing(ctx context.Context) string {
	if os.Geteuid() != 0 {
		return "root"
	}
	for _, program := range []string{"unshare", "nsenter", "ip", "tc", "nft", "mkfs.ext4", "mount", "umount", "fsfreeze"} {
		if _, err := exec.LookPath(program); err != nil {
			return program + " on the PATH"
		}
	}
	for _, device := range []string{tunDevice, "/dev/loop-control"} {
		if _, err := os.Stat(device); err != nil {
			return device
		}
	}
	if err := execute(ctx, "", "unshare", "--net", "--mount", "true"); err != nil {
		return "namespaces: " + err.Error()
	}
	return ""
}

// IsPrivate reports whether Rerun has started this process.
func IsPrivate() bool { return os.Getenv(privateVariable) != "" }

// Rerun runs this program with additional arguments, with private mounts and in a network that no packet can leave.
// The process gets SIGTERM if ctx is canceled or this process dies.
func Rerun(ctx context.Context, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "unshare", slices.Concat([]string{"--net", "--mount", self}, os.Args[1:], args)...) //nolint:gosec // runs this program again with its own arguments
	cmd.Env = append(os.Environ(), privateVariable+"=1", "NO_PROXY=*")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := fleet.StartProcess(cmd); err != nil {
		return err
	}
	return cmd.Wait()
}

// execute runs a short command to its end, even if ctx is canceled, so that cleanup also works after a signal.
func execute(ctx context.Context, input string, args ...string) error {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), args[0], args[1:]...)
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return nil
}
