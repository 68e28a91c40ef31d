package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func seriesCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name: "series", Usage: "delete series, and list, undo and forget deletions",
		Subcommands: []*cli.Command{
			seriesDelete(std),
			{
				Name: "undelete", Usage: "undo a deletion that is not final yet", ArgsUsage: "DELETION",
				Flags:  []cli.Flag{seriesTenantFlag(), dryRunFlag(), requestIDFlag()},
				Action: func(c *cli.Context) error { return changeDeletion(c, std, "undo", "cancelled deletion", nil) },
			},
			{
				Name: "deletions", Usage: "list the deletions of series and their progress",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant whose deletions are listed", DefaultText: "all tenants"}},
				Action: func(c *cli.Context) error { return listDeletions(c, std) },
			},
			{
				Name: "forget", Usage: "remove the record of an erased deletion, so that it no longer hides samples", ArgsUsage: "DELETION",
				Flags: []cli.Flag{
					seriesTenantFlag(),
					&cli.BoolFlag{Name: "force", Usage: "forget a final deletion that is not erased; its remaining samples reappear, and replicas may differ"},
					dryRunFlag(), requestIDFlag(),
				},
				Action: func(c *cli.Context) error {
					return changeDeletion(c, std, "forget", "removed the record of deletion", queryOf(c, "force"))
				},
			},
		},
	}
}

func seriesTenantFlag() cli.Flag {
	return &cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant of the series; required"}
}

// seriesDeletionsPath returns the API path of the deletions of the tenant in --tenant.
func seriesDeletionsPath(c *cli.Context) (string, error) {
	if c.String("tenant") == "" {
		return "", usageError(errors.New(typedFlagsOf(c).path + " needs --tenant ID"))
	}
	return tenantPath(c.String("tenant")) + "/series-deletions", nil
}

func changeDeletion(c *cli.Context, std stdio, action, done string, query url.Values) error {
	path, err := seriesDeletionsPath(c)
	if err != nil {
		return err
	}
	id := c.Args().First()
	r := request{method: http.MethodPost, path: path + "/" + url.PathEscape(id) + "/" + action, query: query}
	return sendChange(c, std, done+" "+id+" of tenant "+c.String("tenant"), r)
}

func listDeletions(c *cli.Context, std stdio) (err error) {
	path := "/api/v1/series-deletions"
	if c.IsSet("tenant") {
		if path, err = seriesDeletionsPath(c); err != nil {
			return err
		}
	}
	return printPages(c, std, path, "deletions", func(all []admin.SeriesDeletion) {
		rows := make([][]string, 0, len(all))
		for _, d := range all {
			selectors := strings.Join(d.Selectors, " ")
			if d.SeriesRetention != nil {
				selectors += fmt.Sprintf(" (series_retention: %s)", *d.SeriesRetention)
			}
			rows = append(rows, []string{d.Tenant, fmt.Sprint(d.ID), strings.ReplaceAll(d.State, "_", " "), d.Final, dash(d.Start), d.End, selectors})
		}
		std.table([]string{"TENANT", "ID", "STATE", "FINAL", "START", "END", "SELECTORS"}, rows)
		for _, d := range all {
			if len(d.WaitsFor) > 0 {
				std.notef("deletion %d is waiting: %s\n", d.ID, strings.Join(d.WaitsFor, "; "))
			} else if d.State == admin.DeletionErasedOnNodes {
				std.notef("deletion %d is waiting for `muster bucket erase`\n", d.ID)
			}
		}
	})
}
