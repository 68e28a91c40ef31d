package cli

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
)

func ringCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "ring",
		Usage: "manage rings: groups of nodes that store a set of tenants",
		Subcommands: []*cli.Command{
			{
				Name:  "list",
				Usage: "list the rings",
				Action: func(c *cli.Context) error {
					return sendAndPrint(c, std, getRequest(ringsPath), std.rings)
				},
			},
			ringShow(std),
			ringCreate(std),
			ringSet(std),
			{
				Name: "delete", Usage: "delete a ring; its tenants move to the next matching ring", ArgsUsage: "NAME",
				Flags: changeFlags(),
				Action: func(c *cli.Context) error {
					name := c.Args().First()
					return sendChange(c, std, "deleted ring "+name, request{method: http.MethodDelete, path: ringPath(name)})
				},
			},
			ringPlan(std),
			ringRebalance(std),
			ringSimulate(std),
			ringImport(std),
		},
	}
}

const ringsPath = "/api/v1/rings"

func ringPath(name string) string { return ringsPath + "/" + url.PathEscape(name) }

type ringsResponse struct {
	Rings []migrate.Ring `json:"rings"`
}

func (s stdio) rings(a ringsResponse) {
	rows := make([][]string, 0, len(a.Rings))
	for _, r := range a.Rings {
		rows = append(rows, []string{r.Name, fmt.Sprint(r.ReplicationFactor), r.WriteQuorum, fmt.Sprint(r.Slots), list(r.Tenants, "(all others)"), list(r.Nodes, "(all active)"), fmt.Sprint(r.Version), dash(r.Changed), dash(r.ChangedBy)})
	}
	s.table([]string{"RING", "RF", "QUORUM", "SLOTS", "TENANTS", "NODES", "VERSION", "CHANGED", "BY"}, rows)
}

// splitList splits a comma-separated list and drops empty elements.
func splitList(s string) []string {
	out := []string{}
	for part := range strings.SplitSeq(s, ",") {
		if part = strings.TrimSpace(part); part != "" {
			out = append(out, part)
		}
	}
	return out
}
