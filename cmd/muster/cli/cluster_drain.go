package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func clusterDrain(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "drain",
		Usage: "take a node out of service, and wait until it is safe to stop",
		Description: "The node transfers leadership and responds to writes with 503, but stores samples replicated by\n" +
			"other nodes until it stops. The drain ends when the node restarts, or with\n" +
			"`muster cluster undrain`. A drain is refused if it would leave a slot below its write quorum,\n" +
			"or if the node is needed to repair a lost replica.",
		ArgsUsage: "NODE",
		Flags: changeFlags(
			&cli.StringFlag{Name: "reason", Usage: "reason to show in status and events"},
			&cli.DurationFlag{Name: "timeout", Value: commandTimeout, Usage: "how long to wait for the drain"},
		),
		Action: func(c *cli.Context) error {
			node := c.Args().First()
			cl, err := newClient(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			r := request{method: http.MethodPost, path: memberPath(node) + "/drain", body: map[string]any{"reason": c.String("reason")}}
			raw, err := cl.raw(ctx, withChangeFlags(c, r))
			if err != nil {
				return err
			}
			if !c.Bool("dry-run") {
				if err := waitForDrain(ctx, cl, std, node); err != nil {
					return err
				}
			}
			return printResponse(c, std, raw, func(a admin.DepartureOutcome) { std.drained(node, a) })
		},
	}
}

// waitForDrain waits until the node is safe to stop. If the timeout expires while the only
// remaining wait is for other nodes to fetch samples from it, the command succeeds with a warning.
func waitForDrain(ctx context.Context, cl *client, std stdio, node string) error {
	var waits, repairs []string
	poll := func(ctx context.Context) (progress, error) {
		var m admin.Member
		err := cl.do(ctx, getRequest(memberPath(node)), &m)
		switch {
		case err != nil:
			return progress{}, err
		case m.Drain == nil:
			return progress{done: true}, &failure{Code: exitFailed, Text: fmt.Sprintf("%s is %s: its drain was cancelled, or the node was restarted", node, m.State), Next: "see `muster cluster events`"}
		}
		waits, repairs = m.Drain.Waits, m.Drain.Repairs
		return progress{text: "waiting: " + strings.Join(waits, ", "), done: m.Drain.Stoppable}, nil
	}
	err := std.wait(ctx, 0, poll, func(last string) *failure {
		return &failure{
			Text: fmt.Sprintf("%s is draining and is not yet safe to stop: %s", node, last),
			Next: "repeat the command to wait longer, or run `muster cluster undrain " + node + "`",
		}
	})
	if errors.Is(err, context.DeadlineExceeded) && len(waits) > 0 && slices.Equal(waits, repairs) {
		err = nil
	}
	if err == nil {
		for _, r := range repairs {
			std.notef("! %s; while %s is stopped, only one node may have these samples\n", r, node)
		}
	}
	return err
}

func (s stdio) drained(node string, a admin.DepartureOutcome) {
	if a.DryRun {
		s.changed(fmt.Sprintf("drained %s, which holds %d slots", node, a.Slots), a.Outcome)
		s.departure(a)
		return
	}
	s.printf("%s is drained and safe to stop.\n", node)
	s.departure(a)
	s.printf("The drain ends when the node restarts, or with: muster cluster undrain %s\n", node)
	s.printf("After restarting, it fetches the samples it missed from the other nodes.\n")
}

// departure prints the cluster's failure tolerance with and without the node that is being drained
// or removed, followed by any warnings.
func (s stdio) departure(a admin.DepartureOutcome) {
	s.printf("failure tolerance: %d before, %d after\n", a.FailureTolerance.Before, a.FailureTolerance.After)
	for _, w := range a.Warnings {
		s.printf("! %s\n", w)
	}
}

func clusterUndrain(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "undrain",
		Usage:     "return a drained node to service",
		ArgsUsage: "NODE",
		Flags:     changeFlags(),
		Action: func(c *cli.Context) error {
			node := c.Args().First()
			return sendChange(c, std, "undrained "+node, request{method: http.MethodPost, path: memberPath(node) + "/undrain"})
		},
	}
}
