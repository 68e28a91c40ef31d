package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	sigterm = syscall.SIGTERM
	// startTimeout limits the wait for a server to start listening. It allows for WAL replay.
	startTimeout = time.Minute
)

// Node is one muster process. Its addresses stay the same when it restarts.
type Node struct {
	Name, Host, Dir         string
	Write, HTTP, GRPC, Peer string

	door string // real listen address of the peer port; differs from the advertised Peer address behind a proxy

	cfg    Config
	mu     sync.Mutex
	cgroup *cgroup // nil without a CPU limit
	cmd    *exec.Cmd
	done   chan struct{}
}

// Start starts the server and waits until /-/healthy responds.
func (n *Node) Start(ctx context.Context) error {
	if err := os.MkdirAll(n.Dir, 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(n.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	args := append([]string{
		n.cfg.Binary, "server", "--data-dir", n.Dir, "--node-name", n.Name, "--advertise-address", n.Host,
		"--remote-write.address", n.Write, "--http.address", n.HTTP, "--grpc.address", n.GRPC, "--peer.address", n.door,
	}, n.cfg.Args...)
	args = append(args, n.cfg.NodeArgs[n.Name]...)
	if n.cfg.Enter != nil {
		args = append(n.cfg.Enter(n.Name), args...)
	}
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // the process outlives this call and is ended by Stop
	cmd.Stdout, cmd.Stderr = log, log
	if c := n.cfg.Cores; c > 0 { // set GOMAXPROCS, which would otherwise default to all CPUs of the machine despite the CPU limit
		cmd.Env = append(os.Environ(), fmt.Sprintf("GOMAXPROCS=%d", int(math.Ceil(c))))
	}
	done := make(chan struct{})
	if err := StartProcess(cmd); err != nil {
		log.Close()
		return fmt.Errorf("start %s: %w", n.Name, err)
	}
	go func() {
		_ = cmd.Wait()
		log.Close()
		close(done)
	}()
	n.mu.Lock()
	n.cmd, n.done = cmd, done
	n.mu.Unlock()
	if err := n.limitCPU(cmd.Process.Pid); err != nil {
		return err
	}
	return n.awaitHealthy(ctx)
}

// limitCPU applies Config.Cores to the process.
func (n *Node) limitCPU(pid int) (err error) {
	if n.cfg.Cores <= 0 {
		return nil
	}
	if n.cgroup == nil {
		if n.cgroup, err = newCgroup(fmt.Sprintf("muster-%d-%s", os.Getpid(), n.Name), n.cfg.Cores); err != nil {
			return err
		}
	}
	return n.cgroup.add(pid)
}

// free removes the node's cgroup after its process has exited.
func (n *Node) free() {
	if n.cgroup != nil {
		_ = n.cgroup.Close()
		n.cgroup = nil
	}
}

func (n *Node) awaitHealthy(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		_, err := n.Get(ctx, "/-/healthy")
		if err == nil {
			return nil
		}
		if !n.Running() {
			return fmt.Errorf("%s exited during startup: %s", n.Name, n.lastLog())
		}
		if Rest(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%s does not respond: %w", n.Name, err)
		}
	}
}

// AwaitReady waits until /-/ready returns 200.
func (n *Node) AwaitReady(ctx context.Context) error {
	return Await(ctx, 100*time.Millisecond, func() error {
		if _, err := n.Get(ctx, "/-/ready"); err != nil {
			return fmt.Errorf("%s is not ready: %w", n.Name, err)
		}
		return nil
	})
}

// CLI runs a muster command against the node and returns its output. Exit code 3 (unhealthy
// cluster) is not treated as an error.
func (n *Node) CLI(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, n.cfg.Binary, append(args, "--data-dir", n.Dir)...)
	var out, msg bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &msg
	err := cmd.Run()
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 3 {
		err = nil
	}
	if err != nil {
		return out.Bytes(), fmt.Errorf("%w: %s", err, strings.TrimSpace(msg.String()))
	}
	return out.Bytes(), nil
}

// CLIJSON runs a command with `-o json` and decodes its output.
func (n *Node) CLIJSON(ctx context.Context, to any, args ...string) error {
	out, err := n.CLI(ctx, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, to)
}

// SetBinary replaces the binary that Start and CLI run.
func (n *Node) SetBinary(binary string) { n.cfg.Binary = binary }

// Kill sends SIGKILL and waits for the process to exit.
func (n *Node) Kill() {
	n.signal(syscall.SIGKILL)
	n.wait(time.Minute)
}

// Stop sends SIGTERM and waits for the process to exit.
func (n *Node) Stop() {
	n.signal(sigterm)
	n.wait(30 * time.Second)
}

// Freeze stops the process with SIGSTOP.
func (n *Node) Freeze() {
	n.signal(syscall.SIGSTOP)
	// SIGSTOP is asynchronous: on a busy machine, some threads stop noticeably later.
	for end := time.Now().Add(time.Second); !isStopped(n.PID()) && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}

// Thaw resumes a frozen process.
func (n *Node) Thaw() { n.signal(syscall.SIGCONT) }

// Running reports whether the node's process is running.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd == nil {
		return false
	}
	select {
	case <-n.done:
		return false
	default:
		return true
	}
}

// PID returns the process ID, or 0 if the node is not running.
func (n *Node) PID() int {
	if !n.Running() {
		return 0
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cmd.Process.Pid
}

// LogFile returns the path of the server's log.
func (n *Node) LogFile() string { return filepath.Join(n.cfg.Dir, n.Name+".log") }

func (n *Node) lastLog() string {
	b, err := os.ReadFile(n.LogFile())
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(lines[max(0, len(lines)-3):], " | ")
}

func (n *Node) signal(s syscall.Signal) {
	n.mu.Lock()
	cmd := n.cmd
	n.mu.Unlock()
	if n.Running() {
		_ = cmd.Process.Signal(s)
	}
}

// wait waits for the process to exit, and kills it after d.
func (n *Node) wait(d time.Duration) {
	n.mu.Lock()
	cmd, done := n.cmd, n.done
	n.mu.Unlock()
	if cmd == nil {
		return
	}
	select {
	case <-done:
	case <-time.After(d):
		_ = cmd.Process.Kill()
		<-done
	}
}
