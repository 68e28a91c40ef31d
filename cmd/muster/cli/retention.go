package cli

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func retentionNowFlag() cli.Flag {
	return &cli.BoolFlag{Name: "now", Usage: "let a shorter retention delete samples at once, instead of after the setting deletion_delay"}
}

// shorterRetention reports on stderr what a change of a retention deletes, and how to undo it.
// tenant is "" for the default retention. r may be nil.
func (s stdio) shorterRetention(tenant string, r *admin.ShorterRetention, dryRun bool) {
	if r == nil {
		return
	}
	whose, command := "tenant "+tenant, "muster tenant set "+tenant+" --retention "
	if tenant == "" {
		whose, command = "the tenants without a retention of their own", "muster settings set tenant_defaults.retention="
	}
	verb, from := "falls", fmt.Sprint(r.From)
	if dryRun {
		verb = "would fall"
	}
	if strings.HasPrefix(from, "0") {
		from = "unlimited"
	}
	s.notef("The retention of %s %s from %s to %s. That deletes all samples before %s from the nodes:\n", whose, verb, from, r.To, r.Before)
	amount := fmt.Sprintf("%s in %d blocks, of which %d are not in a bucket", humanize.IBytes(uint64(r.Bytes)), r.Blocks, r.NotInBucket)
	if len(r.Unmeasured) > 0 {
		amount += "; not counting " + strings.Join(r.Unmeasured, ", ")
	}
	s.notef("  %s\n", amount)
	if r.Until == "" {
		s.notef("  The deletion begins at once and cannot be undone.\n")
		return
	}
	s.notef("  The deletion waits until %s, except on a full disk.\n  `%s%s` undoes the change; `%s%s --now` deletes at once.\n", r.Until, command, r.From, command, r.To)
}
