package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func ringRebalance(std stdio) *cli.Command {
	return &cli.Command{
		Name: "rebalance", Usage: "move slots after nodes, weights or zones have changed, and wait for completion", ArgsUsage: "[RING]",
		Description: "The leader moves the slots. The move_series_per_second setting limits how many new series each\n" +
			"node receives per second. The move continues if this command is interrupted or the leader\n" +
			"changes; repeat the command to resume waiting.",
		Flags: changeFlags(
			&cli.BoolFlag{Name: "cancel", Usage: "cancel the current move, even one caused by a join; slots stay where they are"},
			&cli.BoolFlag{Name: "no-wait", Usage: "return once the move has started"},
			&cli.DurationFlag{Name: "timeout", Usage: "how long to wait for the move", DefaultText: "no limit"},
		),
		Action: func(c *cli.Context) error {
			name := cmp.Or(c.Args().First(), "default")
			if c.Bool("cancel") && c.Bool("no-wait") {
				return usageError(errors.New("muster ring rebalance accepts --cancel or --no-wait, not both"))
			}
			r := withChangeFlags(c, request{method: http.MethodPost, path: ringPath(name) + "/rebalance"})
			if r.dryRun && !c.Bool("cancel") {
				return sendAndPrint(c, std, r, std.plan)
			}
			if c.Bool("cancel") {
				r.query = url.Values{"cancel": {"true"}}
			}
			raw, err := sendRequest(c, r)
			if err != nil {
				return err
			}
			waits := !c.Bool("cancel") && !c.Bool("no-wait")
			if waits {
				if err := waitForMove(c, std, name); err != nil {
					return err
				}
			}
			return printResponse(c, std, raw, func(a admin.Outcome) {
				switch {
				case c.Bool("cancel"):
					std.changed("cancelled the move of ring "+name, a)
				case waits:
					std.changed("rebalanced ring "+name, a)
				default:
					std.changed("started to rebalance ring "+name, a)
					std.printf("follow the progress with: muster ring show %s\n", name)
				}
			})
		},
	}
}

// waitForMove waits until the ring has no slots left to move.
func waitForMove(c *cli.Context, std stdio, name string) error {
	cl, err := newClient(c)
	if err != nil {
		return err
	}
	var last progress
	printed := "" // last printed state of the slot move, with progress in steps of 5%
	poll := func(ctx context.Context) (progress, error) {
		var st clusterstatus.Status
		if err := cl.do(ctx, getRequest(statusPath), &st); err != nil {
			return progress{}, err
		}
		i := slices.IndexFunc(st.Rings, func(r clusterstatus.RingStatus) bool { return r.Name == name })
		if i < 0 {
			return progress{done: true}, &failure{Code: exitFailed, Text: fmt.Sprintf("ring %q was deleted", name), Next: "see `muster ring list`"}
		}
		m := st.Rings[i].Move
		switch {
		case m == nil:
			return progress{done: !st.Local}, nil // keep waiting while there is no leader, because the node's local status may be stale
		case m.State == "cancelled":
			return progress{done: true}, &failure{
				Code: exitFailed, Text: fmt.Sprintf("the move of ring %s was cancelled by %s: %d of %d replicas have moved", name, dash(m.CancelledBy), m.Moved, m.Moved+m.Left),
				Since: m.Cancelled, Next: "`muster ring rebalance " + name + "` resumes it",
			}
		case m.Moved+m.Left == 0: // all slots have moved, and the leader is about to finish the move
			return progress{}, nil
		}
		if now := fmt.Sprint(m.State, m.Percent/5, len(m.HeldUpBy)); now != printed {
			printed, last = now, progress{text: fmt.Sprintf("%s %s", display.Bar(m.Percent, 20), m.Text)}
		}
		return last, nil
	}
	return std.wait(c.Context, c.Duration("timeout"), poll, stillRunning("the move of ring "+name, "ring rebalance "+name))
}
