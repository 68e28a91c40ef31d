package cli

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func bucketLossesCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "losses",
		Usage: "list the missing and damaged blocks of the bucket",
		Action: func(c *cli.Context) error {
			return sendAndPrint(c, std, request{method: http.MethodGet, path: "/api/v1/bucket/losses"}, std.lostBlocks)
		},
	}
}

func (s stdio) lostBlocks(a admin.LostBlocks) {
	var rows [][]string
	for _, b := range a.Blocks {
		fault := cmp.Or(display.Visible(b.Damage, ""), "missing")
		rows = append(rows, []string{b.ID, b.Tenant, b.State, state.TimeText(b.MinTime), state.TimeText(b.MaxTime), fmt.Sprint(b.Samples), fault})
	}
	s.table([]string{"BLOCK", "TENANT", "STATE", "FROM", "TO", "SAMPLES", "FAULT"}, rows)
}

func bucketWithdrawLossCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "withdraw-loss",
		Usage:     "withdraw the report of missing blocks whose samples are in other blocks, or are not wanted",
		ArgsUsage: "BLOCK ...",
		Description: "Queries of these blocks' times count as complete again, which muster cannot verify. The command does\n" +
			"not change the bucket. If the samples are lost, use `muster cluster accept-loss` instead.",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "undo", Usage: "report the blocks as lost again"}, dryRunFlag()},
		Action: func(c *cli.Context) error {
			body := admin.LossWithdrawal{Blocks: c.Args().Slice(), Undo: c.Bool("undo")}
			r := request{method: http.MethodPost, path: "/api/v1/bucket/withdraw-loss", body: body, dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(a admin.LostBlocks) { std.withdrawnLosses(a, body.Undo) })
		},
	}
}

func (s stdio) withdrawnLosses(a admin.LostBlocks, undo bool) {
	for _, b := range a.Blocks {
		s.printf("%s of tenant %s (%s to %s, %d samples)\n", b.ID, b.Tenant, state.TimeText(b.MinTime), state.TimeText(b.MaxTime), b.Samples)
	}
	blocks := state.Plural(len(a.Blocks), "block")
	switch {
	case a.DryRun && undo:
		s.printf("dry run, nothing was changed; the command would have reinstated the report of %s\n", blocks)
	case a.DryRun:
		s.printf("dry run, nothing was changed; the command would have withdrawn the report of %s\n", blocks)
	case undo:
		s.printf("reinstated the report of %s\n", blocks)
	default:
		s.printf("withdrew the report of %s; to revert, repeat the command with --undo\n", blocks)
	}
}
