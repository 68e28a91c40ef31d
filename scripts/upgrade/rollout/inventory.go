package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Inventory holds the recorded output of commands that show all of a cluster's objects and samples.
type Inventory struct {
	Answers []Answer `json:"answers"`
	// Writer is a write token for the test tenant named "fresh", and Operator is an operator token.
	// Both are valid only for this test cluster.
	Writer   string `json:"writer"`
	Operator string `json:"operator"`
	// Hosts has the advertised addresses of a recorded cluster's nodes, from n1 on.
	Hosts    []string      `json:"hosts,omitempty"`
	InBucket []BucketQuery `json:"in_bucket,omitempty"`
	// ExportFlags has the flags of a recorded export of the tenant team-a.
	ExportFlags string `json:"export_flags,omitempty"`
}

// Queries returns the answers that show samples.
func (e *Inventory) Queries() []Answer {
	return slices.DeleteFunc(slices.Clone(e.Answers), func(a Answer) bool { return a.Args[0] != "query" })
}

// writtenTenants lists the tenants that have samples. The tenant solo has replication factor 1.
var writtenTenants = []string{"team-a", "team-b", "solo"}

// BlockDuration is the nodes' block duration. It is the minimum, so that blocks are written soon.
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

// createObjects creates tenants, rings, tokens and settings with documented CLI commands. soloOn
// lists the nodes of the ring for the unreplicated tenant named "solo".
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

// seriesPerTenant is the number of series per tenant. Each write has one sample for each series.
const seriesPerTenant = 50

// Values for the three kinds of test samples: samples in finished blocks, late samples, and samples
// still in the head. Their magnitudes differ, so that the sum of all values shows how many samples
// of each kind are stored.
const (
	finished = 1
	late     = 1000
	uncut    = 1000_000
)

// write sends one sample for every series of every tenant in writtenTenants.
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

// awaitBlocks waits until each node has an in-order block and an out-of-order block for each tenant
// that is stored on all nodes.
func awaitBlocks(ctx context.Context, nodes []*fleet.Node) error {
	for _, n := range nodes {
		for _, tenant := range []string{"team-a", "team-b"} { // Skip the tenant named "solo", which is stored on only some nodes.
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
	// A block of late samples may be archived at once.
	archived, err := filepath.Glob(filepath.Join(n.Dir, "tenants", tenant+".*", "archive", "*", "meta.json"))
	if err != nil {
		return err
	}
	kinds := map[bool]bool{}
	for _, file := range append(metas, archived...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		kinds[bytes.Contains(text, []byte("from-out-of-order"))] = true
	}
	if len(kinds) < 2 {
		return fmt.Errorf("%s has no finished block for tenant %s", n.Name, tenant)
	}
	return nil
}

// recordAnswers runs commands that show the cluster's tenants, tokens, rings and settings, and its
// samples up to the given time. It saves their output for comparison after an upgrade.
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
