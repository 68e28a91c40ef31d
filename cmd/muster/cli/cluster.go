package cli

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func clusterCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "cluster",
		Usage: "create, join, inspect and change the cluster",
		Subcommands: []*cli.Command{
			clusterInit(std),
			clusterJoin(std),
			clusterStatus(std),
			clusterMembers(std),
			clusterEvents(std),
			clusterBlocks(std),
			clusterVerify(std),
			clusterQueries(std),
			clusterRecover(std),
			clusterForgetFounder(std),
			clusterDrain(std),
			clusterUndrain(std),
			clusterRemove(std),
			clusterAcceptLoss(std),
			clusterSet(std),
			clusterTransferLeader(std),
		},
	}
}

const (
	statusPath  = "/api/v1/cluster/status"
	initPath    = "/api/v1/cluster/init"
	membersPath = "/api/v1/cluster/members"
)

func memberPath(node string) string { return membersPath + "/" + url.PathEscape(node) }

func clusterMembers(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "members",
		Usage: "list the members",
		Action: func(c *cli.Context) error {
			return sendAndPrint(c, std, getRequest(membersPath), func(a struct{ Members []admin.Member }) {
				st, _ := fetch[clusterstatus.Status](c, statusPath) // without the status, the table shows only the membership
				std.members(a.Members, st)
			})
		},
	}
}

func (s stdio) members(members []admin.Member, st clusterstatus.Status) {
	rows := make([][]string, 0, len(members))
	for _, m := range members {
		rows = append(rows, []string{m.Name, m.Address, dash(m.Zone), shownState(st, m.Name, m.State), fmt.Sprint(m.Weight), fmt.Sprint(m.Incarnation), m.Store, fmt.Sprint(m.Version)})
	}
	s.table([]string{"NODE", "ADDRESS", "ZONE", "STATE", "WEIGHT", "INCARNATION", "STORE", "VERSION"}, rows)
}

func clusterSet(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change the weight or zone of a node",
		ArgsUsage: "NODE",
		Flags: changeFlags(
			&cli.UintFlag{Name: "weight", Usage: "relative share of the slots; nodes start with 100"},
			&cli.StringFlag{Name: "zone", Usage: "failure zone"},
		),
		Action: func(c *cli.Context) error {
			node := c.Args().First()
			body := map[string]any{}
			if c.IsSet("weight") {
				body["weight"] = c.Uint("weight")
			}
			if c.IsSet("zone") {
				body["zone"] = c.String("zone")
			}
			if len(body) == 0 {
				return usageError(errors.New("muster cluster set needs --weight or --zone"))
			}
			r := withChangeFlags(c, request{method: http.MethodPut, path: memberPath(node), body: body})
			return sendAndPrint(c, std, r, func(a admin.Outcome) {
				std.changed("changed "+node, a)
				if !a.DryRun {
					std.notef("No slots move until you run `%s`; add --dry-run to see what would move.\n", onSameNode(c, "muster ring rebalance"))
				}
			})
		},
	}
}

func clusterEvents(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "events",
		Usage: "list who changed what, and when",
		Flags: []cli.Flag{&cli.StringFlag{Name: "since", Usage: "only events since this time, or within this duration, such as 24h"}},
		Action: func(c *cli.Context) error {
			r := getRequest("/api/v1/cluster/events")
			r.query = queryOf(c, "since")
			if at, ok := sinceTime(c); ok {
				r.query.Set("since", at.UTC().Format(time.RFC3339Nano))
			}
			return sendAndPrint(c, std, r, std.events)
		},
	}
}

// sinceTime returns the value of --since if it is a plausible time. The node parses durations, and refuses all other text.
func sinceTime(c *cli.Context) (_ time.Time, ok bool) {
	text, now := c.String("since"), time.Now()
	if _, err := usertext.Duration(text); err == nil || usertext.CheckUnixTime(text, now) != nil {
		return time.Time{}, false
	}
	at, err := timeFlag(c, "since", now, usertext.Short)
	return at, err == nil
}

func (s stdio) events(a struct{ Events []admin.Event }) {
	rows := make([][]string, 0, len(a.Events))
	for _, e := range a.Events {
		var details []string
		if e.Detail != "" {
			details = append(details, e.Detail)
		}
		for _, c := range e.Changes {
			details = append(details, state.ChangeText(&clusterpb.FieldChange{Field: c.Field, Before: c.Before, After: c.After}))
		}
		rows = append(rows, []string{fmt.Sprint(e.Revision), e.Time, dash(e.Actor), dash(e.Source), e.Action, dash(e.Object), strings.Join(details, "; ")})
	}
	s.table([]string{"REVISION", "TIME", "WHO", "FROM", "WHAT", "OBJECT", "CHANGE"}, rows)
}

func clusterTransferLeader(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "transfer-leader",
		Usage:     "make another voter the leader",
		ArgsUsage: "[NODE]",
		Flags:     []cli.Flag{dryRunFlag()}, // this command has no --if-version flag, because leadership is not a versioned object
		Action: func(c *cli.Context) error {
			node := c.Args().First()
			r := request{method: http.MethodPost, path: "/api/v1/cluster/leader", body: map[string]any{"node": node}}
			return sendAndPrint(c, std, withChangeFlags(c, r), func(a struct{ Leader string }) {
				if c.Bool("dry-run") {
					std.printf("dry run, nothing was changed; %s would have become the leader\n", a.Leader)
					return
				}
				std.printf("%s is the leader\n", a.Leader)
			})
		},
	}
}
