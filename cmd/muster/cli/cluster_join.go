package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/bootstrap"
)

func clusterJoin(std stdio) *cli.Command {
	return &cli.Command{
		Name:        "join",
		Usage:       "join this node to a cluster, and wait until it is active",
		ArgsUsage:   "HOST:PORT",
		Description: "HOST is any member. PORT is its --peer.address port, 19391 by default.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "token", Usage: "join token from muster cluster init or muster token create --role node"},
			&cli.StringFlag{Name: "join-token-file", Usage: "file with the join token"},
			&cli.BoolFlag{Name: "replace", Usage: "replace the member of this name, whose data directory was lost"},
			&cli.BoolFlag{Name: "reset-control-state", Usage: "rejoin: move the node's control state to raft.bak-<time> and keep its samples"},
			&cli.DurationFlag{Name: "timeout", Value: 5 * time.Minute, Usage: "how long to wait until the node is active"},
			dryRunFlag(), // this command has no --if-version flag, because a node has no version before it is a member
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
			return printResponse(c, std, raw, func(a struct {
				Cluster, Node string
				Losses        []admin.Loss
			},
			) {
				if c.Bool("dry-run") {
					std.changed(fmt.Sprintf("joined %s through the member at %s, whose CA matches the token", a.Node, address), admin.Outcome{DryRun: true})
					return
				}
				std.printf("%s is an active member of %s.\n", a.Node, a.Cluster)
				std.losses(a.Losses)
				st := waitForTolerance(ctx, cl)
				if len(st.Nodes) > 0 {
					stdio{std.err, std.err}.status(c, st)
				}
				if st.ToleranceAdvice == nil { // a node may fail, or the server is too old to give advice
					std.notef("%s\n", toleranceText(st))
				}
				if st.FailureTolerance > 0 {
					std.tenantHint(c)
				}
			})
		},
	}
}

const (
	// toleranceTimeout is how long `cluster join` waits for the cluster to tolerate a node failure.
	// If few slots have to move, the new node becomes a voter and receives its slots within
	// seconds.
	toleranceTimeout = 10 * time.Second
	// minTolerantNodes is the smallest cluster size that tolerates a node failure.
	minTolerantNodes = clusterstatus.MinTolerantNodes
)

// waitForTolerance polls the cluster status until the cluster tolerates a node failure, cannot
// reach that state, or toleranceTimeout expires. It returns the last status.
func waitForTolerance(ctx context.Context, cl *client) (st clusterstatus.Status) {
	ctx, cancel := context.WithTimeout(ctx, toleranceTimeout)
	defer cancel()
	for {
		var now clusterstatus.Status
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

// toleranceText describes how many node failures the cluster currently tolerates.
func toleranceText(st clusterstatus.Status) string {
	switch n := len(st.Nodes); {
	case st.FailureTolerance == 1:
		return "Any one node may fail now without interrupting writes, queries or changes."
	case st.FailureTolerance > 1:
		return fmt.Sprintf("Any %d nodes may fail now without interrupting writes, queries or changes.", st.FailureTolerance)
	case n > 0 && n < minTolerantNodes:
		return fmt.Sprintf("The cluster cannot tolerate a node failure yet: it needs %d nodes and has %d.", minTolerantNodes, n)
	case st.ToleranceLimit != "":
		return "The cluster cannot tolerate a node failure yet: " + st.ToleranceLimit + "."
	default:
		return "The cluster cannot tolerate a node failure yet: `muster cluster status` shows when it can."
	}
}
