package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Server is a third-party program that listens on the loopback interface.
type Server struct {
	Address string
	Cmd     *exec.Cmd
}

// URL returns the server's base URL.
func (s *Server) URL() string { return "http://" + s.Address }

// Stop kills the server.
func (s *Server) Stop() {
	_ = s.Cmd.Process.Kill() // it may have exited
	_ = s.Cmd.Wait()
}

// WriteFile writes a file into the run's directory, and returns its path.
func (r *Run) WriteFile(name, text string) (string, error) {
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return "", err
	}
	path := filepath.Join(r.Dir, name)
	return path, os.WriteFile(path, []byte(text), 0o600)
}

// StartServer runs a command with a free address in addressFlag, and waits until readyPath returns 200.
func (r *Run) StartServer(ctx context.Context, cmd *exec.Cmd, addressFlag, readyPath string) (*Server, error) {
	if err := os.MkdirAll(r.Dir, 0o700); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(r.Dir, filepath.Base(cmd.Path)+".log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	free, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	free.Close()
	s := &Server{Address: free.Addr().String(), Cmd: cmd}
	cmd.Args = append(cmd.Args, addressFlag+"="+s.Address)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := fleet.StartProcess(cmd); err != nil {
		return nil, err
	}
	err = fleet.AwaitWithin(ctx, time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		_, err := (&fleet.Node{HTTP: s.Address}).Get(ctx, readyPath)
		return err
	})
	if err != nil {
		s.Stop()
		return nil, fmt.Errorf("start %s: %w: see %s", cmd.Path, err, log.Name())
	}
	return s, nil
}

// alertmanagerConfig reports each change of an alert to a webhook within a second, and nothing else.
const alertmanagerConfig = `route: {receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s, repeat_interval: 24h}
receivers: [{name: hook, webhook_configs: [{url: %q, send_resolved: true}]}]
`

// Alertmanager is an Alertmanager process, and the webhook that it notifies.
type Alertmanager struct {
	*Server
	webhook *httptest.Server
}

// StartAlertmanager starts an Alertmanager without clustering. It calls notify, possibly concurrently, whenever an
// alert's status becomes "firing" or "resolved".
func (r *Run) StartAlertmanager(ctx context.Context, notify func(status string, labels map[string]string)) (*Alertmanager, error) {
	binary, err := exec.LookPath("alertmanager")
	if err != nil {
		binary, err = exec.LookPath("prometheus-alertmanager")
	}
	if err != nil {
		return nil, errors.New("neither alertmanager nor prometheus-alertmanager is on the PATH: install one, on Debian with `apt-get install prometheus-alertmanager`")
	}
	a := &Alertmanager{webhook: httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		var message struct {
			Status       string
			CommonLabels map[string]string
		}
		if err := json.NewDecoder(req.Body).Decode(&message); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		notify(message.Status, message.CommonLabels)
	}))}
	config, err := r.WriteFile("alertmanager.yml", fmt.Sprintf(alertmanagerConfig, a.webhook.URL))
	if err == nil {
		cmd := exec.CommandContext(ctx, binary, "--config.file="+config, "--storage.path="+filepath.Join(r.Dir, "alertmanager"), "--cluster.listen-address=")
		a.Server, err = r.StartServer(ctx, cmd, "--web.listen-address", "/-/ready")
	}
	if err != nil {
		a.webhook.Close()
		return nil, err
	}
	return a, nil
}

// Stop stops the process and the webhook.
func (a *Alertmanager) Stop() {
	a.Server.Stop()
	a.webhook.Close()
}
