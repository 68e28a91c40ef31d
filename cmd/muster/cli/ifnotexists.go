package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
)

func ifNotExistsFlag() cli.Flag {
	return &cli.BoolFlag{Name: "if-not-exists", Usage: "if the object already exists, succeed and leave it unchanged"}
}

// creationFlags appends the flags shared by all commands that create a versioned object.
func creationFlags(own ...cli.Flag) []cli.Flag { return append(changeFlags(own...), ifNotExistsFlag()) }

func checkCreationFlags(c *cli.Context) error {
	if c.Bool("if-not-exists") && c.IsSet("if-version") {
		return usageError(errors.New("--if-not-exists and --if-version cannot be combined"))
	}
	return nil
}

// unchanged is added to the JSON output of a create command if --if-not-exists is set
// and the object already exists. The remaining output fields are the same as after a creation, so a
// script can parse both cases.
type unchanged struct {
	Unchanged bool `json:"unchanged"`
	// Differs lists the fields whose existing values differ from the flags.
	Differs []string `json:"differs"`
}

// keepExisting handles the error from creating an object: with --if-not-exists, an existing object
// is not an error. The fields callback returns the requested and the existing field values,
// normalized so that equal values are equal strings.
func keepExisting(c *cli.Context, std stdio, err error, kind, path string, fields func(object []byte) (asked, has map[string]string, err error)) error {
	if !c.Bool("if-not-exists") || !hasStatus(err, http.StatusPreconditionFailed) {
		return err
	}
	object, err := sendRequest(c, getRequest(path))
	if err != nil {
		return err
	}
	asked, has, err := fields(object)
	if err != nil {
		return err
	}
	out, err := outcomeOf(c, object)
	if err != nil {
		return err
	}
	id := c.Args().First()
	return std.kept(c, kind+" "+id+" already exists: unchanged", "muster "+kind+" show "+id, differing(asked, has), func(k unchanged) any {
		return struct {
			admin.Outcome
			unchanged
		}{out, k}
	})
}

// keepCluster implements --if-not-exists for `cluster init`, as keepExisting does for other
// objects.
func keepCluster(c *cli.Context, std stdio, err error) error {
	var f *failure
	if !c.Bool("if-not-exists") || !hasStatus(err, http.StatusConflict) || !errors.As(err, &f) {
		return err
	}
	st, statusErr := fetch[clusterstatus.Status](c, statusPath)
	if statusErr != nil {
		return err // the status is unavailable, so assume that no cluster exists and return the original conflict
	}
	settings, err := fetch[map[string]any](c, settingsPath)
	if err != nil {
		return err
	}
	existing := map[string]string{"name": st.Cluster}
	for _, field := range []string{"tenant_auth", "tenant_label", "replica_label"} {
		existing[strings.ReplaceAll(field, "_", "-")] = fmt.Sprint(settings[field])
	}
	for _, r := range st.Rings {
		if r.Name == "default" {
			existing["replication-factor"], existing["slots"] = fmt.Sprint(r.ReplicationFactor), fmt.Sprint(r.Slots)
		}
	}
	text := fmt.Sprintf("%s already belongs to cluster %s: unchanged", f.Node, st.Cluster)
	differs := differing(flagTexts(c, existing), existing)
	if !containsNetworks(settings["trusted_networks"], listOf(c, "trusted-networks")) {
		differs = append(differs, "trusted-networks")
	}
	return std.kept(c, text, "muster cluster status` and `muster settings show", differs, func(k unchanged) any {
		return struct {
			admin.CreatedCluster
			unchanged
		}{admin.CreatedCluster{Cluster: st.Cluster, ID: st.ID, Node: f.Node, JoinTokens: []string{}, DryRun: c.Bool("dry-run")}, k}
	})
}

// containsNetworks reports whether the JSON value of trusted_networks lists all wanted networks.
func containsNetworks(setting any, wanted []string) bool {
	trusted, _ := setting.([]any)
	networks, err := state.ParseNetworks(wanted)
	return err == nil && !slices.ContainsFunc(networks, func(n string) bool { return !slices.Contains(trusted, any(n)) })
}

// kept prints that an object already exists and was left unchanged. The `show` argument is the
// command that displays the object.
func (s stdio) kept(c *cli.Context, text, show string, differs []string, answer func(unchanged) any) error {
	if wantsJSON(c) {
		return s.json(answer(unchanged{true, differs}))
	}
	s.printf("%s\n", text)
	if len(differs) > 0 {
		s.notef("The flags differ from the existing values of: %s. See `%s`.\n", strings.Join(differs, ", "), show)
	}
	return nil
}

func hasStatus(err error, status int) bool {
	var f *failure
	return errors.As(err, &f) && f.status == status
}

// outcomeOf reports which nodes have applied the object's current version.
func outcomeOf(c *cli.Context, object []byte) (admin.Outcome, error) {
	var o struct{ Version uint64 }
	if err := decode(object, &o); err != nil {
		return admin.Outcome{}, err
	}
	st, err := fetch[clusterstatus.Status](c, statusPath)
	out := admin.Outcome{Revision: o.Version, Applied: []string{}, Pending: []string{}, DryRun: c.Bool("dry-run")}
	for _, n := range st.Nodes {
		if n.Applied >= o.Version {
			out.Applied = append(out.Applied, n.Name)
		} else {
			out.Pending = append(out.Pending, n.Name)
		}
	}
	return out, err
}

// differing returns the fields whose existing value differs from the requested value.
func differing(requested, existing map[string]string) []string {
	return slices.DeleteFunc(append([]string{}, sortedKeys(requested)...), func(field string) bool { return requested[field] == existing[field] })
}

// flagTexts returns the values of the flags that are set on the command line, considering only
// flags whose names are keys of the given map.
func flagTexts(c *cli.Context, names map[string]string) map[string]string {
	set := maps.Clone(names)
	maps.DeleteFunc(set, func(name, _ string) bool { return !c.IsSet(name) })
	for name := range set {
		set[name] = flagText(c, name)
	}
	return set
}

// tenantTexts returns a keepExisting callback that extracts the requested and the existing fields
// of a tenant.
func tenantTexts(id string, sent map[string]any) func(object []byte) (asked, has map[string]string, err error) {
	return func(object []byte) (asked, has map[string]string, err error) {
		wanted := maps.Clone(sent)
		wanted["id"] = id
		raw, err := json.Marshal(wanted)
		if err != nil {
			return nil, nil, err
		}
		var texts [2]map[string]string
		for i, text := range [][]byte{raw, object} {
			t, err := fields.ParseServedTenant(text)
			if err != nil {
				return nil, nil, fmt.Errorf("parse tenant %s: %w", id, err)
			}
			texts[i] = t.Fields
		}
		if _, isSet := sent["state"]; !isSet {
			delete(texts[0], "state")
		}
		return texts[0], texts[1], nil
	}
}

// ringTexts returns a keepExisting callback that extracts the flags of `ring create` and the fields
// of the existing ring.
func ringTexts(c *cli.Context) func(object []byte) (asked, has map[string]string, err error) {
	return func(object []byte) (asked, has map[string]string, err error) {
		var r migrate.Ring
		if err := decode(object, &r); err != nil {
			return nil, nil, err
		}
		sorted := func(names []string) string { return strings.Join(slices.Sorted(slices.Values(names)), ",") }
		has = map[string]string{
			"tenants": sorted(r.Tenants), "nodes": sorted(r.Nodes), "write-quorum": r.WriteQuorum,
			"replication-factor": fmt.Sprint(r.ReplicationFactor), "slots": fmt.Sprint(r.Slots),
		}
		asked = flagTexts(c, has)
		for _, field := range []string{"tenants", "nodes"} {
			if _, isSet := asked[field]; isSet {
				asked[field] = sorted(listOf(c, field))
			}
		}
		return asked, has, nil
	}
}
