package cli

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/ringreport"
)

func ringPlan(std stdio) *cli.Command {
	return &cli.Command{
		Name: "plan", Usage: "preview which slots would move if nodes were added, removed or changed", ArgsUsage: "[RING]",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "add", Usage: "nodes to add; need not be members: n4,n5"},
			&cli.StringSliceFlag{Name: "remove", Usage: "nodes to remove: n1"},
			&cli.StringSliceFlag{Name: "weight", Usage: "new weights: n2=200,n3=50; nodes start with 100"},
			&cli.StringSliceFlag{Name: "zone", Usage: "new zones: n2=b,n4=c; n2= means no zone"},
			&cli.IntFlag{Name: "replication-factor", Usage: "new number of replicas", DefaultText: "unchanged"},
		},
		Action: func(c *cli.Context) error {
			name := cmp.Or(c.Args().First(), "default")
			weights, err := parseNodeValues(c, "weight", parseWeight)
			if err != nil {
				return usageError(err)
			}
			zones, err := parseNodeValues(c, "zone", func(s string) (string, error) { return s, nil })
			if err != nil {
				return usageError(err)
			}
			body := map[string]any{
				"add": listOf(c, "add"), "remove": listOf(c, "remove"), "weight": weights, "zone": zones,
			}
			if c.IsSet("replication-factor") {
				body["replication_factor"] = c.Int("replication-factor")
			}
			return sendAndPrint(c, std, request{method: http.MethodPost, path: ringPath(name) + "/plan", body: body}, std.plan)
		},
	}
}

func (s stdio) plan(p admin.Plan) { ringreport.Plan(s.out, p) }

// parseNodeValues parses a flag of the form n1=VALUE,n2=VALUE.
func parseNodeValues[T any](c *cli.Context, flag string, parse func(string) (T, error)) (map[string]T, error) {
	out := map[string]T{}
	for _, pair := range splitList(flagText(c, flag)) {
		node, text, found := strings.Cut(pair, "=")
		value, err := parse(text)
		if err != nil || !found || node == "" {
			return nil, fmt.Errorf("--%s %q: want NODE=%s", flag, pair, strings.ToUpper(flag))
		}
		if _, twice := out[node]; twice {
			warnOfRepeatedKey(c, "--"+flag+" "+node)
		}
		out[node] = value
	}
	return out, nil
}
