package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/fields"
	"github.com/muster-metrics/muster/cmd/muster/migrate"
)

func ifNotExistsFlag() cli.Flag {
	return &cli.BoolFlag{Name: "if-not-exists", Usage: "succeed if it exists already, and leave it as it is"}
}

// creationFlags are the flags of commands that create an object with a version.
func creationFlags(own ...cli.Flag) []cli.Flag { return append(changeFlags(own...), ifNotExistsFlag()) }

func checkCreationFlags(c *cli.Context) error {
	if c.Bool("if-not-exists") && c.IsSet("if-version") {
		return usageError(errors.New("--if-not-exists and --if-version cannot be combined"))
	}
	return nil
}

// unchanged is part of the answer to a creation with --if-not-exists if the object exists already. The
// other fields are those of a creation, so that a script can read both.
type unchanged struct {
	Unchanged bool `json:"unchanged"`
	// Differs names the fields for which the flags ask for another value.
	Differs []string `json:"differs"`
}

// keepExisting handles the error of a creation: with --if-not-exists, an object that exists
// already is none. fields returns what the flags ask for and what the object has. Equal values
// are equal texts.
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
	return std.kept(c, kind+" "+id+" exists already: unchanged", "muster "+kind+" show "+id, differing(asked, has), func(k unchanged) any {
		return struct {
			admin.Outcome
			unchanged
		}{out, k}
	})
}

// keepCluster is keepExisting for `cluster init`.
func keepCluster(c *cli.Context, std stdio, err error) error {
	var f *failure
	if !c.Bool("if-not-exists") || !hasStatus(err, http.StatusConflict) || !errors.As(err, &f) {
		return err
	}
	st, unknown := fetch[admin.Status](c, statusPath)
	if unknown != nil {
		return err // the conflict is not that there is a cluster
	}
	settings, err := fetch[map[string]any](c, settingsPath)
	if err != nil {
		return err
	}
	has := map[string]string{"name": st.Cluster}
	for _, field := range []string{"tenant_auth", "tenant_label", "replica_label"} {
		has[strings.ReplaceAll(field, "_", "-")] = fmt.Sprint(settings[field])
	}
	for _, r := range st.Rings {
		if r.Name == "default" {
			has["replication-factor"], has["slots"] = fmt.Sprint(r.ReplicationFactor), fmt.Sprint(r.Slots)
		}
	}
	text := fmt.Sprintf("%s belongs to cluster %s already: unchanged", f.Node, st.Cluster)
	return std.kept(c, text, "muster cluster status` and `muster settings show", differing(flagTexts(c, has), has), func(k unchanged) any {
		return struct {
			admin.CreatedCluster
			unchanged
		}{admin.CreatedCluster{Cluster: st.Cluster, ID: st.ID, Node: f.Node, JoinTokens: []string{}, DryRun: c.Bool("dry-run")}, k}
	})
}

// kept prints that something exists already. show is the command that shows it.
func (s stdio) kept(c *cli.Context, text, show string, differs []string, answer func(unchanged) any) error {
	if wantsJSON(c) {
		return s.json(answer(unchanged{true, differs}))
	}
	s.printf("%s\n", text)
	if len(differs) > 0 {
		s.notef("The flags ask for something else: %s. See `%s`.\n", strings.Join(differs, ", "), show)
	}
	return nil
}

func hasStatus(err error, status int) bool {
	var f *failure
	return errors.As(err, &f) && f.status == status
}

// outcomeOf says which nodes have the newest version of an object.
func outcomeOf(c *cli.Context, object []byte) (admin.Outcome, error) {
	var o struct{ Version uint64 }
	if err := decode(object, &o); err != nil {
		return admin.Outcome{}, err
	}
	st, err := fetch[admin.Status](c, statusPath)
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

// differing returns the fields that do not have the value that was asked for.
func differing(asked, has map[string]string) []string {
	return slices.DeleteFunc(append([]string{}, sortedKeys(asked)...), func(field string) bool { return asked[field] == has[field] })
}

// flagTexts returns the values of the flags that are set and named as a key of the map.
func flagTexts(c *cli.Context, names map[string]string) map[string]string {
	set := maps.Clone(names)
	maps.DeleteFunc(set, func(name, _ string) bool { return !c.IsSet(name) })
	for name := range set {
		set[name] = fmt.Sprint(c.Value(name))
	}
	return set
}

// tenantTexts compares the fields that were sent for a tenant with those of the object.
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
			specs, err := fields.ParseTenants(bytes.NewReader(text))
			if err != nil || len(specs) != 1 {
				return nil, nil, fmt.Errorf("read tenant %s, which may be of another version: %w", id, err)
			}
			texts[i] = specs[0].Fields
		}
		if _, isSet := sent["state"]; !isSet {
			delete(texts[0], "state")
		}
		return texts[0], texts[1], nil
	}
}

// ringTexts compares the flags of `ring create` with a ring.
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
			if text, isSet := asked[field]; isSet {
				asked[field] = sorted(splitList(text))
			}
		}
		return asked, has, nil
	}
}
