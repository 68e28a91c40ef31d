package cli

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
)

func ringImport(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "import",
		Usage: "atomically create rings from a Thanos hashrings.json",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "path of hashrings.json"},
			&cli.StringSliceFlag{Name: "node", Usage: "ENDPOINT=NODE: the member that replaces an endpoint in the file; can be repeated", DefaultText: "the member with that address, host or name"},
			&cli.IntFlag{Name: "replication-factor", Value: 3, Usage: "replicas of each sample (not specified in the file)", DefaultText: "3, or the existing ring's value"},
			dryRunFlag(),
		},
		Action: func(c *cli.Context) error {
			if c.String("file") == "" {
				return usageError(errors.New("muster ring import needs -f FILE"))
			}
			raw, err := readFileOrStdin(c.String("file"))
			if err != nil {
				return fmt.Errorf("read the hashrings: %w", err)
			}
			rings, err := migrate.Parse(raw)
			if err != nil {
				return usageError(fmt.Errorf("%s: %w", c.String("file"), err))
			}
			tr, served, err := newTranslator(c)
			if err != nil {
				return err
			}
			for _, endpoint := range sortedKeys(tr.NodeOf) {
				if !slices.ContainsFunc(rings, func(h migrate.Hashring) bool { return h.HasEndpoint(endpoint) }) {
					warn(c, "--node "+endpoint+" is ignored: the file has no such endpoint")
				}
			}
			t, err := tr.Translate(rings)
			if err != nil {
				return usageError(err)
			}
			done, err := importRings(c, t, tr, served)
			if err != nil {
				return err
			}
			if wantsJSON(c) {
				return std.json(struct {
					Rings  []importedRing `json:"rings"`
					Notes  []string       `json:"notes"`
					DryRun bool           `json:"dry_run,omitempty"`
				}{done, append([]string{}, t.Notes...), c.Bool("dry-run")})
			}
			std.imported(t, done, c.Bool("dry-run"))
			return nil
		},
	}
}

// newTranslator builds a hashring translator from the flags and from the cluster's members and
// rings. It also returns the server's object for each of the translator's rings.
func newTranslator(c *cli.Context) (*migrate.Translator, []fields.Object, error) {
	tr := &migrate.Translator{NodeOf: map[string]string{}, Factor: c.Int("replication-factor"), ForceFactor: c.IsSet("replication-factor")}
	for _, pair := range c.StringSlice("node") {
		endpoint, node, ok := strings.Cut(pair, "=")
		if !ok || endpoint == "" || node == "" {
			return nil, nil, usageError(fmt.Errorf("--node %q: want ENDPOINT=NODE", pair))
		}
		if tr.NodeOf[endpoint] != "" {
			warnOfRepeatedKey(c, "--node "+endpoint)
		}
		tr.NodeOf[endpoint] = node
	}
	members, err := fetch[struct{ Members []admin.Member }](c, membersPath)
	if err != nil {
		return nil, nil, err
	}
	tr.Nodes = slices.DeleteFunc(members.Members, func(n admin.Member) bool { return n.State != "active" && n.State != "draining" })
	raw, err := sendRequest(c, getRequest(ringsPath))
	if err != nil {
		return nil, nil, err
	}
	var rings ringsResponse
	if err := decode(raw, &rings); err != nil {
		return nil, nil, err
	}
	tr.Rings = rings.Rings
	var served struct{ Rings []fields.Object }
	err = decode(raw, &served)
	return tr, served.Rings, err
}

// importedRing describes the effect of the import on one ring.
type importedRing struct {
	Ring string `json:"ring"`
	// Change is "created", "changed" or "unchanged".
	Change  string `json:"change"`
	Version uint64 `json:"version,omitempty"`
	// Rebalance is true if the ring's slots have to move to other nodes. The operator starts that
	// move with `ring rebalance`.
	Rebalance bool `json:"rebalance,omitempty"`
}

// importRings writes all rings in one atomic change, so that no tenant is temporarily routed to the
// wrong ring. It fails if a ring was modified since it was read. Settings of an existing ring that
// the file does not specify are kept.
func importRings(c *cli.Context, t *migrate.Translation, tr *migrate.Translator, served []fields.Object) ([]importedRing, error) {
	var out []importedRing
	var change struct {
		Rings  []fields.Object `json:"rings"`
		Source string          `json:"source"`
	}
	change.Source = "hashrings.json"
	for k := range t.Rings {
		want := &t.Rings[k]
		if len(want.Nodes) == len(tr.Nodes) {
			want.Nodes = nil // a nil node list selects all nodes, including nodes that join later
		}
		done := importedRing{Ring: want.Name, Change: "created"}
		ring := fields.Object{"name": want.Name, "slots": want.Slots, "write_quorum": want.WriteQuorum}
		if i := slices.IndexFunc(tr.Rings, func(o migrate.Ring) bool { return o.Name == want.Name }); i >= 0 {
			old := tr.Rings[i]
			ring = served[i]
			done.Change, done.Rebalance = "changed", !sameElements(old.Nodes, want.Nodes)
			if !done.Rebalance && sameElements(old.Tenants, want.Tenants) && old.ReplicationFactor == want.ReplicationFactor {
				done.Change = "unchanged"
			}
		}
		out = append(out, done)
		if done.Change != "unchanged" {
			ring["tenants"] = want.Tenants
			ring["nodes"] = want.Nodes
			ring["replication_factor"] = want.ReplicationFactor
			change.Rings = append(change.Rings, ring)
		}
	}
	if len(change.Rings) == 0 {
		return out, nil
	}
	_, err := sendRequest(c, request{method: http.MethodPost, path: ringsPath, body: change, dryRun: c.Bool("dry-run")})
	return out, err
}

func sameElements(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (s stdio) imported(t *migrate.Translation, done []importedRing, dry bool) {
	if dry {
		s.printf("dry run, nothing was changed; the command would have made these changes:\n")
	}
	rows := make([][]string, 0, len(done))
	for i, d := range done {
		r := t.Rings[i]
		rows = append(rows, []string{d.Ring, d.Change, fmt.Sprint(r.ReplicationFactor), list(r.Tenants, "(all others)"), list(r.Nodes, "(all active)")})
	}
	s.table([]string{"RING", "CHANGE", "RF", "TENANTS", "NODES"}, rows)
	for _, n := range t.Notes {
		s.notef("note: %s\n", n)
	}
	for _, d := range done {
		if d.Rebalance && !dry {
			s.notef("next: run `muster ring rebalance %s` to move its slots\n", d.Ring)
		}
	}
}
