package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func bucketImportsCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "imports",
		Usage: "list the imports, and whether they can be undone",
		Flags: []cli.Flag{&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "list only the imports of this tenant"}},
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodGet, path: "/api/v1/imports", query: queryOf(c, "tenant")}
			return sendToBucket(c, std, r, std.imports)
		},
	}
}

// sendToBucket is like sendAndPrint, but has no timeout, because the node lists the whole bucket.
func sendToBucket[T any](c *cli.Context, std stdio, r request, show func(T)) error {
	cl, err := newClient(c)
	if err != nil {
		return err
	}
	defer cl.http.CloseIdleConnections()
	raw, err := cl.raw(c.Context, r)
	if err != nil {
		return err
	}
	return printResponse(c, std, raw, show)
}

func (s stdio) imports(a admin.Imports) {
	var rows [][]string
	for _, one := range a.Imports {
		from, to := "-", "-"
		if one.Blocks > 0 {
			from, to = state.TimeText(one.MinTime), state.TimeText(one.MaxTime)
		}
		rows = append(rows, []string{
			one.Tenant, fmt.Sprint(one.Number), string(one.State), fmt.Sprint(one.Blocks), from, to,
			state.TimeText(one.StartedMs), dash(display.Visible(one.By, "")),
		})
	}
	s.table([]string{"TENANT", "NUMBER", "STATE", "BLOCKS", "FROM", "TO", "STARTED", "BY"}, rows)
}

func bucketUndoImportCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "undo-import",
		Usage:     "remove the samples of an import, unless compaction has merged them with others",
		ArgsUsage: "NUMBER",
		Flags:     []cli.Flag{&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant of the import; required"}, dryRunFlag()},
		Action: func(c *cli.Context) error {
			if c.String("tenant") == "" {
				return usageError(errors.New("muster bucket undo-import needs --tenant"))
			}
			path := "/api/v1/imports/" + url.PathEscape(c.String("tenant")) + "/runs/" + url.PathEscape(c.Args().First()) + "/undo"
			return sendToBucket(c, std, request{method: http.MethodPost, path: path, dryRun: c.Bool("dry-run")}, std.undoneImport)
		},
	}
}

func (s stdio) undoneImport(a admin.UndoneImport) {
	verb := "undid"
	if a.DryRun {
		verb = "dry run, nothing was changed; the command would have undone"
	}
	s.printf("%s import %d of tenant %s (blocks: %d marked for deletion)\n", verb, a.Number, a.Tenant, a.Marked)
}
