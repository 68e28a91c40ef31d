package cli

import (
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func clusterAcceptLoss(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "accept-loss",
		Usage: "accept the sample loss shown in the status, so that queries succeed again",
		Description: "Queries that overlap a loss fail with 503 until you accept it. They then succeed with a warning\n" +
			"and without the Muster-Complete header. The command deletes nothing. Later losses must be\n" +
			"accepted separately.",
		Flags: []cli.Flag{dryRunFlag()},
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodPost, path: "/api/v1/cluster/accept-loss", dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(a admin.AcceptedLosses) {
				if len(a.Losses) == 0 {
					std.printf("There is no unaccepted sample loss.\n")
					return
				}
				std.losses(a.Losses)
				std.changed("accepted the loss", a.Outcome)
			})
		},
	}
}

func (s stdio) losses(all []admin.Loss) {
	for _, l := range all {
		s.printf("! %s\n", l.Text)
	}
}
