package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
)

func tenantRelabel(std stdio) *cli.Command {
	return &cli.Command{
		Name: "relabel", Usage: "preview the effect of a tenant's relabelling rules on series", ArgsUsage: "ID SERIES ...",
		Flags: []cli.Flag{&cli.StringFlag{Name: "relabel", Usage: "try the rules in this file instead of the tenant's own; - reads stdin"}},
		Action: func(c *cli.Context) error {
			series := c.Args().Tail()
			if len(series) == 0 {
				return usageError(errors.New(`muster tenant relabel needs a series, such as 'up{job="node"}'`))
			}
			body := map[string]any{"series": series}
			if c.IsSet("relabel") {
				rules, err := readListFile(c, c.String("relabel"), fields.NormalizeRelabel)
				if err != nil {
					return err
				}
				body["rules"] = rules
			}
			r := request{method: http.MethodPost, path: tenantPath(c.Args().First()) + "/relabel", body: body}
			return sendAndPrint(c, std, r, std.relabelled)
		},
	}
}

func (s stdio) relabelled(a admin.RelabelResults) {
	for _, r := range a.Results {
		switch {
		case r.Rule > 0:
			s.printf("%s  is dropped by rule %d\n", r.Series, r.Rule)
		case r.Dropped:
			s.printf("%s  is dropped: no label is left\n", r.Series)
		default:
			s.printf("%s  becomes  %s\n", r.Series, r.Result)
		}
	}
}

// readListFile reads the list of rules that a flag such as --relabel refers to.
func readListFile(c *cli.Context, name string, normalize func(*yaml.Node) (string, error)) (json.RawMessage, error) {
	raw := []byte(name) // the value may be an inline list, such as [], instead of a file name
	if !strings.HasPrefix(name, "[") {
		var err error
		if raw, err = readFileOrStdin(name); err != nil {
			return nil, fmt.Errorf("read the rules: %w", err)
		}
	}
	list, err := usertext.Document(raw)
	if err == nil && list == nil {
		return nil, usageError(errors.New(name + " contains no list of rules; write [] for an empty list"))
	}
	var text string
	if err == nil {
		text, err = normalize(list)
	}
	return json.RawMessage(text), checkParsed(c, name, raw, err)
}
