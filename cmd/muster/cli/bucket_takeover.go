package cli

import (
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func bucketTakeOverCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "take-over",
		Usage: "let this cluster change the bucket at once, although another instance of it has used the bucket",
		Description: "A restored or recovered cluster waits before it uploads and deletes blocks, because the original may\n" +
			"still run. This command ends the wait, and removes the deletion marks that copies of this cluster\n" +
			"have written. The other instance then only reads the bucket. Never run it in a rehearsal.",
		Flags: []cli.Flag{dryRunFlag()},
		Action: func(c *cli.Context) error {
			return sendToBucket(c, std, request{method: http.MethodPost, path: "/api/v1/bucket/take-over", dryRun: c.Bool("dry-run")}, std.takeOver)
		},
	}
}

func (s stdio) takeOver(a admin.TakeOver) {
	if a.OtherAlive {
		s.printf("! another instance has used the bucket while this cluster ran (%s): stop it, or take over there to revert\n", a.Other)
	} else if a.Other != "" {
		s.printf("another instance used the bucket last (%s)\n", a.Other)
	}
	verb := "took over"
	if a.DryRun {
		verb = "dry run, nothing was changed; the command would have taken over"
	}
	s.printf("%s the bucket (deletion marks of copies to remove: %d)\n", verb, a.Marks)
}
