package fleet

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
)

// spawner starts all processes from one OS thread that never exits. The kernel sends the
// parent-death signal when the thread that started a process exits, and Go may end other threads at
// any time.
var spawner = sync.OnceValue(func() chan<- func() {
	jobs := make(chan func())
	go Spawn(jobs)
	return jobs
})

// Spawn runs jobs on a dedicated OS thread. It is exported so that goroutine leak checks can ignore
// it by name.
func Spawn(jobs <-chan func()) {
	runtime.LockOSThread()
	for job := range jobs {
		job()
	}
}

// StartProcess starts cmd in its own process group, so that Ctrl-C reaches only the parent, which
// stops its nodes in order. The process gets SIGTERM if the parent dies.
func StartProcess(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	err := make(chan error, 1)
	spawner() <- func() { err <- cmd.Start() }
	return <-err
}
