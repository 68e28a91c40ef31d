package cli

import (
	"cmp"
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
)

// ringFlags returns the flags shared by `ring create` and `ring set`. A text replaces their documented defaults.
func ringFlags(defaultText string) []cli.Flag {
	return changeFlags(
		&cli.StringSliceFlag{Name: "tenants", Usage: "tenant names and patterns that the ring claims: a,team-*", DefaultText: cmp.Or(defaultText, "all that no other ring claims")},
		&cli.StringSliceFlag{Name: "nodes", Usage: "nodes that the ring may use: n1,n2", DefaultText: cmp.Or(defaultText, "all active nodes")},
		&cli.IntFlag{Name: "replication-factor", Value: 3, Usage: "replicas of each sample", DefaultText: defaultText},
		&cli.StringFlag{Name: "write-quorum", Value: "majority", Usage: "replicas that must store a write before it is acknowledged: one, majority or all", DefaultText: defaultText},
	)
}

func ringCreate(std stdio) *cli.Command {
	return &cli.Command{
		Name: "create", Usage: "create a ring and assign its slots", ArgsUsage: "NAME",
		Flags: append(ringFlags(""), ifNotExistsFlag(), &cli.IntFlag{Name: "slots", Value: 4096, Usage: "number of slots, a power of two; cannot be changed later"}),
		Action: func(c *cli.Context) error {
			if err := checkCreationFlags(c); err != nil {
				return err
			}
			name := c.Args().First()
			ring := migrate.Ring{
				Name: name, Tenants: listOf(c, "tenants"), Nodes: listOf(c, "nodes"),
				ReplicationFactor: c.Int("replication-factor"), WriteQuorum: c.String("write-quorum"), Slots: c.Int("slots"),
			}
			err := sendChange(c, std, "created ring "+name, request{method: http.MethodPut, path: ringPath(name), body: ring, ifVersion: new(int64)})
			return keepExisting(c, std, err, "ring", ringPath(name), ringTexts(c))
		},
	}
}

// ringSet returns `ring set`, which reads the ring, applies the flags and writes the ring back. The
// write fails if the ring was modified concurrently.
func ringSet(std stdio) *cli.Command {
	return &cli.Command{
		Name: "set", Usage: "change a ring", ArgsUsage: "NAME", Flags: ringFlags("unchanged"),
		Action: func(c *cli.Context) error {
			name := c.Args().First()
			ring, err := fetch[fields.Object](c, ringPath(name))
			if err != nil {
				return err
			}
			if c.IsSet("replication-factor") {
				ring["replication_factor"] = c.Int("replication-factor")
			}
			if c.IsSet("write-quorum") {
				ring["write_quorum"] = c.String("write-quorum")
			}
			if c.IsSet("tenants") {
				ring["tenants"] = listOf(c, "tenants")
			}
			if c.IsSet("nodes") {
				ring["nodes"] = listOf(c, "nodes")
			}
			version := ring.Version()
			for _, readOnly := range []string{"version", "changed", "changed_by"} {
				delete(ring, readOnly)
			}
			return sendChange(c, std, "changed ring "+name, request{method: http.MethodPut, path: ringPath(name), body: ring, ifVersion: &version})
		},
	}
}
