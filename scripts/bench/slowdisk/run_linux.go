package slowdisk

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// response is the kernel's struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// Run runs a command on the disk, and passes SIGTERM on to it. Call it as the only work of a process: the calling
// thread keeps the filter, and a goroutine remains.
func (d *Disk) Run(cmd *exec.Cmd) error {
	runtime.LockOSThread() // the command inherits this thread's filter
	listener, err := installFilter()
	if err != nil {
		return fmt.Errorf("install a seccomp filter: %w", err)
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 2)
	go func() { ended <- d.serve(listener) }()
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case s := <-stop:
			_ = cmd.Process.Signal(s) // fails only if the command has ended
		case err := <-ended:
			return err
		}
	}
}

// installFilter returns the file descriptor that receives the syncs of this thread and its future children.
func installFilter() (listener uintptr, err error) {
	const load, jumpIf, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: load}, // the number of the system call
		{Code: jumpIf, K: unix.SYS_FSYNC, Jt: 2},
		{Code: jumpIf, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// The kernel reads the program during the call.
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

// serve delays each sync. A signal cancels a waiting sync, which then arrives again.
func (d *Disk) serve(listener uintptr) error {
	for {
		var n notification
		err := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) // the kernel fills n
		if errors.Is(err, unix.EINTR) || errors.Is(err, unix.ENOENT) {
			continue
		}
		if err != nil {
			return fmt.Errorf("receive a sync: %w", err)
		}
		time.AfterFunc(time.Until(d.complete(time.Now())), func() {
			r := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			for errors.Is(ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)), unix.EINTR) { // the kernel reads r
				runtime.Gosched()
			}
		})
	}
}

func ioctl(fd, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}
