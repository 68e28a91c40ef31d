package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

// Revision returns the control state revision of an admin API response, or 0 if it has none.
func (a Answer) Revision() uint64 {
	n, _ := strconv.ParseUint(a.Header.Get("Muster-Revision"), 10, 64)
	return n
}

// adminClient returns a client for the node's Unix socket, which serves the admin API without a
// token. The host name in URLs is ignored.
func (n *Node) adminClient() *http.Client {
	socket := filepath.Join(n.Dir, "muster.sock")
	return &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
}

// Admin sends a request to the node's admin API, with body as JSON unless it is nil.
func (n *Node) Admin(ctx context.Context, method, path string, header map[string]string, body any) (Answer, error) {
	var text []byte
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return Answer{}, err
		}
	}
	return Ask(ctx, n.adminClient(), method, "http://muster"+path, header, text)
}

// AdminGet fetches a resource from the node's admin API and decodes it into the `to` argument. It
// returns the control state revision of the response.
func (n *Node) AdminGet(ctx context.Context, path string, to any) (revision uint64, err error) {
	a, err := mustAsk(ctx, n.adminClient(), http.MethodGet, "http://muster"+path, nil, nil)
	if err == nil {
		err = json.Unmarshal(a.Body, to)
	}
	if err != nil {
		return 0, fmt.Errorf("get %s from %s: %w", path, n.Name, err)
	}
	return a.Revision(), nil
}

// AdminPut writes an object with the node's admin API.
func (n *Node) AdminPut(ctx context.Context, path string, object any) error {
	text, err := json.Marshal(object)
	if err == nil {
		_, err = mustAsk(ctx, n.adminClient(), http.MethodPut, "http://muster"+path, nil, text)
	}
	return err
}

// Status is the cluster status as one node reports it.
type Status struct {
	Healthy  bool
	Leader   string
	Revision uint64
	Problems []string
	Outlook  string
	Nodes    []Member
	Rings    []struct{ Short, Moving int }
	// Tolerance is the number of additional node failures that the cluster tolerates.
	Tolerance int `json:"failure_tolerance"`
}

// Member is a node in a Status.
type Member struct {
	Name, State, Role string
	Applied           uint64
	Impaired          string  // why the node counts as failed although it runs
	LastContactMS     int64   `json:"last_contact_ms"`
	Repair            *Repair // nil unless the node is missing samples
}

// Repair is the progress of a Member in fetching missing samples.
type Repair struct{ State, Text string }

// Moving returns the number of slots that are still moving, over all rings.
func (s Status) Moving() int {
	n := 0
	for _, r := range s.Rings {
		n += r.Moving
	}
	return n
}

// Status returns the cluster status at the newest revision.
func (n *Node) Status(ctx context.Context) (Status, error) { return n.status(ctx, "") }

// LocalStatus returns the cluster status from the node's local state. It needs no leader.
func (n *Node) LocalStatus(ctx context.Context) (Status, error) {
	return n.status(ctx, "?consistency=local")
}

func (n *Node) status(ctx context.Context, query string) (st Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // set a timeout, because a node stopped with SIGSTOP never responds
	defer cancel()
	_, err = n.AdminGet(ctx, "/api/v1/cluster/status"+query, &st)
	return st, err
}

// Verification is the result of `cluster verify`.
type Verification struct {
	Checks []struct {
		Check, Detail string
		OK            bool
	}
}

// machineChecks lists the checks of `cluster verify` whose failures Verify ignores, because they
// depend on the test machine, not on the cluster.
var machineChecks = []string{"contact", "readiness", "clocks", "disks", "raft"}

// Verify runs `cluster verify` on the node. The error lists the failed checks.
func (n *Node) Verify(ctx context.Context) error {
	var v Verification
	_, err := n.AdminGet(ctx, "/api/v1/cluster/verify", &v)
	if err == nil && len(v.Checks) == 0 {
		err = fmt.Errorf("cluster verify on %s returned no checks", n.Name)
	}
	for _, c := range v.Checks {
		if !c.OK && !slices.Contains(machineChecks, c.Check) {
			err = errors.Join(err, fmt.Errorf("verify on %s: %s: %s", n.Name, c.Check, c.Detail))
		}
	}
	return err
}

// Node returns the node with the given name, or nil.
func (f *Fleet) Node(name string) *Node {
	i := slices.IndexFunc(f.Nodes, func(n *Node) bool { return n.Name == name })
	if i < 0 {
		return nil
	}
	return f.Nodes[i]
}

// Leader returns the leader according to the first node that reports one, or nil.
func (f *Fleet) Leader(ctx context.Context) *Node {
	for _, n := range f.Nodes {
		if st, err := n.LocalStatus(ctx); err == nil && f.Node(st.Leader) != nil {
			return f.Node(st.Leader)
		}
	}
	return nil
}

// Others returns all nodes except the given ones.
func (f *Fleet) Others(than ...*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(f.Nodes), func(n *Node) bool { return slices.Contains(than, n) })
}
