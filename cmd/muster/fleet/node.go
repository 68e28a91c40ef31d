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
	// startTimeout bounds the wait for a server's doors; replaying a log takes its time.
	startTimeout = time.Minute
)

// Node is one muster process. Its addresses stay the same when it restarts.
type Node struct {
	Name, Host, Dir         string
	Write, HTTP, GRPC, Peer string

	door string // where the member door listens: Peer, unless a proxy is there

	cfg    Config
	mu     sync.Mutex
	cgroup *cgroup // nil: no CPU limit
	cmd    *exec.Cmd
	done   chan struct{}
}

// Start runs the server and waits until its operator door answers.
func (n *Node) Start(ctx context.Context) error {
	if err := os.MkdirAll(n.Dir, 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(n.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	args := append([]string{
		"server", "--data-dir", n.Dir, "--node-name", n.Name, "--advertise-address", n.Host,
		"--remote-write.address", n.Write, "--http.address", n.HTTP, "--grpc.address", n.GRPC, "--peer.address", n.door,
	}, n.cfg.Args...)
	cmd := exec.Command(n.cfg.Binary, args...) //nolint:noctx // it outlives the call; Stop ends it
	cmd.Stdout, cmd.Stderr = log, log
	if c := n.cfg.Cores; c > 0 { // else Go takes its time for that of the whole machine's cores
		cmd.Env = append(os.Environ(), fmt.Sprintf("GOMAXPROCS=%d", int(math.Ceil(c))))
	}
	// A terminal's Ctrl-C is for the demo, which stops its nodes in order; a
	// demo that dies takes them l.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	done := make(chan struct{})
	if err := startProcess(cmd); err != nil {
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

// free releases the control group of an ended process.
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
			return fmt.Errorf("%s ended at its start: %s", n.Name, n.lastLog())
		}
		if Rest(ctx, 50*time.Millisecond) != nil {
			return fmt.Errorf("%s does not answer: %w", n.Name, err)
		}
	}
}

// AwaitReady waits until /-/ready answers 200.
func (n *Node) AwaitReady(ctx context.Context) error {
	return Await(ctx, 100*time.Millisecond, func() error {
		if _, err := n.Get(ctx, "/-/ready"); err != nil {
			return fmt.Errorf("%s is not ready: %w", n.Name, err)
		}
		return nil
	})
}

// CLI runs a command against the node and returns its output. An unhealthy cluster (exit
// code 3) is no error.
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

// Kill sends SIGKILL and waits for the end of the process.
func (n *Node) Kill() {
	n.signal(syscall.SIGKILL)
	n.wait(time.Minute)
}

// Stop sends SIGTERM and waits for the end of the process.
func (n *Node) Stop() {
	n.signal(sigterm)
	n.wait(30 * time.Second)
}

// Freeze stops the process with SIGSTOP.
func (n *Node) Freeze() {
	n.signal(syscall.SIGSTOP)
	// The threads stop one after the other, on a busy machine some time later.
	for end := time.Now().Add(time.Second); !isStopped(n.PID()) && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}

// Thaw resumes a frozen process.
func (n *Node) Thaw() { n.signal(syscall.SIGCONT) }

// Running says whether the process runs.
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

// PID of the process; 0: none runs.
func (n *Node) PID() int {
	if !n.Running() {
		return 0
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cmd.Process.Pid
}

// LogFile is where the server's log goes.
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

// wait waits for the process and kills it after d.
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
