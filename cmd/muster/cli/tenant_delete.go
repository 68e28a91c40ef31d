package cli

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func tenantDelete(std stdio) *cli.Command {
	return &cli.Command{
		Name: "delete", Usage: "delete a tenant; `muster tenant undelete` can restore it within deletion_delay", ArgsUsage: "ID", Flags: changeFlags(
			&cli.BoolFlag{Name: "now", Usage: "free the disk space immediately; the tenant cannot be restored"},
			&cli.StringSliceFlag{Name: "replicas", Usage: "with --now: also mark blocks with these replica labels for deletion, even if another cluster uploaded them: a,b"}),
		Action: func(c *cli.Context) error {
			id := c.Args().First()
			if c.IsSet("replicas") && !c.Bool("now") {
				return usageError(errors.New("--replicas needs --now"))
			}
			r := withChangeFlags(c, request{method: http.MethodDelete, path: tenantPath(id), query: queryOf(c, "now", "replicas")})
			return sendAndPrint(c, std, r, func(a deletedTenant) {
				std.changed("deleted tenant "+id, a.Outcome)
				std.deletedTenant(id, a)
			})
		},
	}
}

type deletedTenant struct {
	admin.Outcome
	Series, Bytes int64
	Unmeasured    []string // nodes that did not report the tenant's size
	Until         string
}

// deletedTenant prints how much data was deleted and until when it can be restored. It writes to
// stderr, because scripts parse the single line that every change prints to stdout.
func (s stdio) deletedTenant(id string, a deletedTenant) {
	amount := fmt.Sprintf("%d active series, %s on the nodes' disks", a.Series, humanize.IBytes(uint64(a.Bytes)))
	if len(a.Unmeasured) > 0 {
		amount += ", not counting " + strings.Join(a.Unmeasured, ", ")
	}
	if a.Until == "" {
		s.notef("%s: permanently deleted; `muster tenant list --deleted` shows the status of its blocks in the bucket\n", amount)
		return
	}
	s.notef("%s: kept until %s\n  `muster tenant undelete %s` restores the tenant, `muster tenant delete %s --now` frees the disk space\n", amount, a.Until, id, id)
}

func tenantUndelete(std stdio) *cli.Command {
	return &cli.Command{
		Name: "undelete", Usage: "restore a deleted tenant with its samples, tokens and limits", ArgsUsage: "ID", Flags: changeFlags(),
		Action: func(c *cli.Context) error {
			id := c.Args().First()
			return sendChange(c, std, "undeleted tenant "+id, request{method: http.MethodPost, path: tenantPath(id) + "/undelete"})
		},
	}
}

const deletionsPath = "/api/v1/deletions"

// deletedTenants prints the deleted tenants that still have data on the nodes or in the bucket.
func (s stdio) deletedTenants(all []admin.Deletion) {
	rows := make([][]string, 0, len(all))
	for _, d := range all {
		row := []string{d.Tenant, dash(d.Until), "-", "-", "-"}
		if b := d.Bucket; b != nil {
			var others []string
			for _, o := range b.Others {
				others = append(others, fmt.Sprintf("%s: %d", dash(o.Replica), o.Blocks))
			}
			row[2], row[3], row[4] = fmt.Sprint(b.Marked), dash(strings.Join(others, ", ")), "under way"
			if b.Done != "" {
				row[4] = "done"
			}
			if b.Problem != "" {
				row[4] = b.Problem
			}
		}
		rows = append(rows, row)
	}
	s.table([]string{"TENANT", "BACK UNTIL", "BLOCKS MARKED", "LEFT ALONE", "MARKING"}, rows)
}
