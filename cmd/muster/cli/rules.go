package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
)

func rulesCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name: "rules", Usage: "manage recording and alerting rules",
		Subcommands: []*cli.Command{
			rulesApply(std),
			rulesBackfill(std),
			{
				Name: "list", Usage: "list the rule groups with their owners, lag and errors",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant whose groups are listed", DefaultText: "all tenants"}},
				Action: func(c *cli.Context) error { return listRules(c, std) },
			},
			{
				Name: "show", Usage: "print the rule file of a namespace", ArgsUsage: "NAMESPACE",
				Flags:  []cli.Flag{rulesTenantFlag()},
				Action: func(c *cli.Context) error { return showRules(c, std) },
			},
			{
				Name: "delete", Usage: "delete namespaces with their rules; recorded samples stay", ArgsUsage: "NAMESPACE ...",
				Flags: changeFlags(rulesTenantFlag()),
				Action: func(c *cli.Context) error {
					return changeRules(c, std, admin.RulesRequest{Delete: fields.Distinct(c.Args().Slice())})
				},
			},
		},
	}
}

func rulesTenantFlag() cli.Flag {
	return &cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant of the rules; required"}
}

// rulesPath returns the API path of the rules of the tenant in --tenant.
func rulesPath(c *cli.Context) (string, error) {
	if c.String("tenant") == "" {
		return "", usageError(errors.New(typedFlagsOf(c).path + " needs --tenant ID"))
	}
	return tenantPath(c.String("tenant")) + "/rules", nil
}

func showRules(c *cli.Context, std stdio) error {
	path, err := rulesPath(c)
	if err != nil {
		return err
	}
	return sendAndPrint(c, std, getRequest(path+"/"+url.PathEscape(c.Args().First())), func(f admin.RuleFile) {
		std.printf("%s", strings.ReplaceAll(f.Text, "\r\n", "\n")) // a carriage return would be printed as an escape
	})
}

// listRules reads the node's local state, because lag and errors matter most when there is no leader.
func listRules(c *cli.Context, std stdio) error {
	r := getRequest("/api/v1/rule-groups")
	r.query = queryOf(c, "tenant")
	r.query.Set("consistency", "local")
	if err := sendAndPrint(c, std, r, std.ruleGroups); err != nil || wantsJSON(c) || c.String("tenant") == "" {
		return err
	}
	stored, err := fetch[admin.RuleFiles](c, tenantPath(c.String("tenant"))+"/rules?consistency=local")
	if err != nil {
		return err
	}
	for _, f := range stored.Files {
		if f.Rules == 0 {
			std.notef("namespace %q has no rules\n", f.Namespace)
		}
	}
	std.notef("%s at version %d\n", display.Plural(len(stored.Files), "namespace"), stored.Version)
	return nil
}

func (s stdio) ruleGroups(a admin.RuleGroups) {
	seconds := func(n float64) string { return time.Duration(n * float64(time.Second)).Round(time.Second).String() }
	rows := make([][]string, 0, len(a.Groups))
	for _, g := range a.Groups {
		lag := seconds(g.LagSeconds)
		if g.Late {
			lag += " (late)"
		}
		problem := cmp.Or(g.Error, g.Delay, g.Undelivered, g.Warning, "-")
		if g.Error != "" && g.Delay != "" {
			problem += "; " + g.Delay
		}
		rows = append(rows, []string{
			g.Tenant, g.Namespace, g.Group, fmt.Sprint(g.Rules), seconds(g.IntervalSeconds), dash(g.Owner), lag,
			fmt.Sprint(g.Firing), fmt.Sprint(g.Pending), problem,
		})
	}
	s.table([]string{"TENANT", "NAMESPACE", "GROUP", "RULES", "INTERVAL", "OWNER", "LAG", "FIRING", "PENDING", "PROBLEM"}, rows)
}
