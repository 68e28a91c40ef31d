package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Inventory has the answers about all objects and samples of a cluster.
type Inventory struct {
	Answers []Answer `json:"answers"`
	// Writer is a token of the tenant "fresh", Operator one of a person. They let in to
	// this cluster alone, which exists for a test.
	Writer   string `json:"writer"`
	Operator string `json:"operator"`
}

// writtenTenants have samples. Those of solo have one replica.
var writtenTenants = []string{"team-a", "team-b", "solo"}

// BlockDuration of the nodes: the shortest possible, so that blocks are soon complete.
const BlockDuration = 10 * time.Second

const tenantsFile = `- id: team-b
  retention: 0
  out_of_order_window: 2h
  limits: {samples_per_second: 1000000, series_per_request: 5000}
  relabel:
  - {regex: pod, action: labeldrop}
- id: resting
  state: suspended
`

// createObjects creates objects of each kind with documented commands. The ring of solo
// is on the nodes soloOn.
func createObjects(ctx context.Context, n *fleet.Node, dir, soloOn string) (*Inventory, error) {
	file := filepath.Join(dir, "tenants.yaml")
	if err := os.WriteFile(file, []byte(tenantsFile), 0o600); err != nil {
		return nil, err
	}
	for _, words := range [][]string{
		{"settings", "set", "max_tenants=500", "tenant_defaults.out_of_order_window=1h"},
		{"ring", "create", "single", "--tenants", "solo,solo-*", "--nodes", soloOn, "--replication-factor", "1", "--slots", "16"},
		{"tenant", "create", "team-a", "--retention", "0", "--active-series", "100000", "--out-of-order-window", "2h"},
		{"tenant", "create", "solo", "--retention", "0", "--out-of-order-window", "2h"},
		{"tenant", "create", "fresh", "--retention", "0"},
		{"tenant", "create", "gone"},
		{"tenant", "delete", "gone"},
		{"tenant", "apply", "-f", file},
	} {
		if _, err := n.CLI(ctx, words...); err != nil {
			return nil, err
		}
	}
	var writer, operator struct{ Token string }
	err := errors.Join(n.CLIJSON(ctx, &writer, "tenant", "token", "create", "fresh"), n.CLIJSON(ctx, &operator, "token", "create", "--role", "operator"))
	return &Inventory{Writer: writer.Token, Operator: operator.Token}, err
}

// seriesPerTenant each get one sample at a time.
const seriesPerTenant = 50

// The samples' values tell of which kind they are, and how many: a sum of them shows
// whether one is missing.
const (
	finished = 1
	late     = 1000
	uncut    = 1000_000
)

// write sends a sample of each series for each of the tenants.
func write(ctx context.Context, n *fleet.Node, value float64, at time.Time) error {
	body, err := fleet.Samples("kept", seriesPerTenant, strconv.Itoa, value, at)
	if err != nil {
		return err
	}
	for _, tenant := range writtenTenants {
		attempt := 0
		err := fleet.Await(ctx, 100*time.Millisecond, func() error {
			status, says := n.Post(ctx, http.DefaultClient, tenant, body, attempt)
			attempt++
			if status/100 != 2 {
				return fmt.Errorf("write to %s for %s: %d %s", n.Name, tenant, status, says)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitBlocks waits until each node has blocks of the tenants that all nodes hold: one of
// samples in order and one of late ones.
func awaitBlocks(ctx context.Context, nodes []*fleet.Node) error {
	for _, n := range nodes {
		for _, tenant := range []string{"team-a", "team-b"} { // solo is on some nodes only
			if err := fleet.Await(ctx, 200*time.Millisecond, func() error { return hasBlocks(n, tenant) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func hasBlocks(n *fleet.Node, tenant string) error {
	metas, err := filepath.Glob(filepath.Join(n.Dir, "tenants", tenant+".*", "*", "meta.json"))
	if err != nil {
		return err
	}
	kinds := map[bool]bool{}
	for _, file := range metas {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		kinds[bytes.Contains(text, []byte("from-out-of-order"))] = true
	}
	if len(kinds) < 2 {
		return fmt.Errorf("%s has no finished block of %s", n.Name, tenant)
	}
	return nil
}

// recordAnswers records what the cluster has, up to this time.
func (e *Inventory) recordAnswers(ctx context.Context, cli CLI, until time.Time) (err error) {
	questions := [][]string{
		{"tenant", "list"},
		{"tenant", "show", "team-a"},
		{"tenant", "show", "team-b"},
		{"tenant", "ring", "solo"},
		{"tenant", "token", "list", "fresh"},
		{"token", "list"},
		{"ring", "list"},
		{"settings", "show"},
	}
	for _, tenant := range writtenTenants {
		questions = append(questions, []string{"query", "-t", tenant, "--time", strconv.FormatInt(until.Unix()+1, 10), "sum(sum_over_time(kept[2h]))"})
	}
	e.Answers, err = cli.record(ctx, questions)
	return err
}
