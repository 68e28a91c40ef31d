package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/cause"
)

func clusterRemove(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "remove",
		Usage: "remove a node permanently, and wait until it has left",
		Description: "The node's slots move to other nodes, it uploads its blocks, and other nodes copy its samples.\n" +
			"It then leaves the cluster. The removal continues if this command is interrupted\n" +
			"or the leader changes; repeat the command to resume waiting.",
		ArgsUsage: "NODE",
		Flags: changeFlags(
			&cli.BoolFlag{Name: "force", Usage: "remove a permanently lost node, giving up data that only it has"},
			&cli.BoolFlag{Name: "bucket-is-enough", Usage: "skip copying: the bucket replaces this node's replica of its samples"},
			&cli.BoolFlag{Name: "cancel", Usage: "cancel a removal in progress; the node stays a member"},
			&cli.StringFlag{Name: "reason", Usage: "reason to show in the status"},
			&cli.DurationFlag{Name: "timeout", Usage: "how long to wait for the removal", DefaultText: "no limit"},
		),
		Action: func(c *cli.Context) error {
			node := c.Args().First()
			if force, enough, cancel := c.Bool("force"), c.Bool("bucket-is-enough"), c.Bool("cancel"); force && enough || force && cancel || enough && cancel {
				return usageError(errors.New("muster cluster remove accepts at most one of --force, --cancel and --bucket-is-enough"))
			}
			q := queryOf(c, "force", "bucket-is-enough", "cancel", "reason")
			raw, err := sendRequest(c, withChangeFlags(c, request{method: http.MethodDelete, path: memberPath(node), query: q}))
			if err != nil {
				return err
			}
			waits := !c.Bool("dry-run") && !c.Bool("force") && !c.Bool("cancel")
			if waits {
				cl, err := newClient(c)
				if err != nil {
					return err
				}
				if err := waitForRemoval(c.Context, cl, std, node, c.Duration("timeout")); err != nil {
					return err
				}
			}
			return printResponse(c, std, raw, func(a admin.DepartureOutcome) {
				switch {
				case c.Bool("cancel"):
					std.changed("cancelled the removal of "+node, a.Outcome)
					return
				case waits:
					std.printf("removed %s\n", node)
				default:
					std.changed("removed "+node, a.Outcome)
				}
				if a.DryRun {
					std.printf("%d slots would move\n", a.Slots)
				}
				std.departure(a)
			})
		},
	}
}

// waitForRemoval waits until the node is no longer a member.
func waitForRemoval(ctx context.Context, cl *client, std stdio, node string, limit time.Duration) error {
	poll := func(ctx context.Context) (progress, error) {
		var m admin.Member
		err := cl.do(ctx, getRequest(memberPath(node)), &m)
		var f *failure
		switch {
		case errors.As(err, &f) && (f.status == http.StatusNotFound || f.isFromRemoved(node)):
			return progress{done: true}, nil
		case err != nil:
			return progress{}, err
		case m.Removal == nil:
			return progress{done: true}, &failure{Code: exitFailed, Text: fmt.Sprintf("%s is %s: its removal was cancelled", node, m.State), Next: "see `muster cluster events`"}
		}
		return progress{text: m.Removal.Text}, nil
	}
	return std.wait(ctx, limit, poll, stillRunning("the removal of "+node, "cluster remove "+node))
}

// isFromRemoved reports whether the error is a response in which the named node reports that it has
// itself been removed from the cluster.
func (f *failure) isFromRemoved(node string) bool {
	return f.status == http.StatusForbidden && f.Node == node && f.causes.Has(cause.NodeRemoved)
}
