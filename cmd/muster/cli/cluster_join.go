package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/bootstrap"
)

func clusterJoin(std stdio) *cli.Command {
	return &cli.Command{
		Name:        "join",
		Usage:       "make this node a member of a cluster, and wait until it is active",
		ArgsUsage:   "HOST:PORT",
		Description: "HOST is any member. Its port is that of --peer.address, 19391 if you leave it out.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "token", Usage: "join token that muster cluster init or muster token create --role node has printed"},
			&cli.StringFlag{Name: "join-token-file", Usage: "file with the join token"},
			&cli.BoolFlag{Name: "replace", Usage: "the node's earlier data directory is lost, and this one replaces it"},
			&cli.BoolFlag{Name: "reset-control-state", Usage: "join again: move the node's control state to raft.bak-<time>, and keep its samples"},
			&cli.DurationFlag{Name: "timeout", Value: 5 * time.Minute, Usage: "how long to wait until the node is active"},
			dryRunFlag(), // a node that is not a member has no version
		},
		Action: func(c *cli.Context) error {
			members, err := bootstrap.SplitList(c.Args().First())
			if err != nil || len(members) != 1 {
				return usageError(fmt.Errorf("%q: want one member, HOST or HOST:PORT", c.Args().First()))
			}
			address, token := members[0], c.String("token")
			if f := c.String("join-token-file"); f != "" {
				b, err := usertext.ReadFile(f)
				if err != nil {
					return fmt.Errorf("read the join token: %w", err)
				}
				token = string(b)
			}
			if token = usertext.Token(token); token == "" {
				return usageError(errors.New("muster cluster join needs --token or --join-token-file"))
			}
			cl, err := newClient(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			if !wantsJSON(c) && !c.Bool("dry-run") {
				std.notef("joining through %s ...\n", address)
			}
			raw, err := cl.raw(ctx, request{method: http.MethodPost, path: "/api/v1/cluster/join", dryRun: c.Bool("dry-run"), body: map[string]any{
				"token": token, "address": address, "replace": c.Bool("replace"), "reset_control_state": c.Bool("reset-control-state"),
			}})
			if err != nil {
				return err
			}
			return printAnswer(c, std, raw, func(a struct {
				Cluster, Node string
				Losses        []admin.Loss
			},
			) {
				if c.Bool("dry-run") {
					std.changed(fmt.Sprintf("joined %s through the member at %s, whose CA is that of the token", a.Node, address), admin.Outcome{DryRun: true})
					return
				}
				std.printf("%s is an active member of %s.\n", a.Node, a.Cluster)
				std.losses(a.Losses)
				st := waitForTolerance(ctx, cl)
				if len(st.Nodes) > 0 {
					stdio{std.err, std.err}.status(st)
				}
				std.notef("%s\n", toleranceText(st))
				if st.FailureTolerance > 0 {
					std.tenantHint(c)
				}
			})
		},
	}
}

const (
	// toleranceTimeout is how long `cluster join` waits until the cluster tolerates a
	// failure. If few slots move, the new node's vote and slots follow within seconds.
	toleranceTimeout = 10 * time.Second
	// minTolerantNodes is the size of the smallest cluster that tolerates a failure.
	minTolerantNodes = 3
)

// waitForTolerance returns the cluster's status once it tolerates a failure, or its
// last status after a while.
func waitForTolerance(ctx context.Context, cl *client) (st admin.Status) {
	ctx, cancel := context.WithTimeout(ctx, toleranceTimeout)
	defer cancel()
	for {
		var now admin.Status
		if err := cl.do(ctx, getRequest(statusPath), &now); err != nil {
			return st
		}
		if st = now; st.FailureTolerance > 0 || len(st.Nodes) < minTolerantNodes || st.ToleranceLimit != "" {
			return st
		}
		select {
		case <-ctx.Done():
			return st
		case <-time.After(progressInterval / 2):
		}
	}
}

// toleranceText says whether a node may fail now.
func toleranceText(st admin.Status) string {
	switch n := len(st.Nodes); {
	case st.FailureTolerance == 1:
		return "Any one node may fail now: writes, queries and changes go on."
	case st.FailureTolerance > 1:
		return fmt.Sprintf("Any %d nodes may fail now: writes, queries and changes go on.", st.FailureTolerance)
	case n > 0 && n < minTolerantNodes:
		return fmt.Sprintf("No node may fail yet: that takes %d nodes, and there are %d.", minTolerantNodes, n)
	case st.ToleranceLimit != "":
		return "No node may fail yet: " + st.ToleranceLimit + "."
	default:
		return "No node may fail yet: `muster cluster status` shows when one may."
	}
}
