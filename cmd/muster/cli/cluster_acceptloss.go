package cli

import (
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func clusterAcceptLoss(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "accept-loss",
		Usage: "accept that the samples are lost which the status names, so that queries succeed again",
		Description: "Queries about the time of a loss get 503 until you accept it. Then they succeed with a warning,\n" +
			"and without the header Muster-Complete. The command deletes nothing. A later loss must be\n" +
			"accepted again.",
		Flags: []cli.Flag{dryRunFlag()},
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodPost, path: "/api/v1/cluster/accept-loss", dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(a admin.AcceptedLosses) {
				if len(a.Losses) == 0 {
					std.printf("The cluster knows of no loss that is not accepted.\n")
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
