package cli

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ship/shell"
)

func seriesDelete(std stdio) *cli.Command {
	return &cli.Command{
		Name: "delete", Usage: "delete the samples of the series that match any selector; this can be undone within deletion_delay", ArgsUsage: "'SELECTOR' ...",
		Description: "Selectors apply to the labels that the tenant sees. They are kept in the control state, so select a secret by a pattern:\n" +
			`   muster series delete --tenant team-a '{url=~".*password=.*"}' --dry-run`,
		Flags: []cli.Flag{
			seriesTenantFlag(),
			&cli.StringFlag{Name: "start", Usage: "time of the first sample to delete: " + usertext.TimeForms, DefaultText: "the oldest sample"},
			&cli.StringFlag{Name: "end", Usage: "time of the last sample to delete, at most now", DefaultText: "now"},
			&cli.BoolFlag{Name: "now", Usage: "start erasing immediately; the deletion cannot be undone"},
			&cli.BoolFlag{Name: "dry-run", Usage: "count the matching series of each metric, and delete nothing"},
			requestIDFlag(),
		},
		Action: func(c *cli.Context) error {
			path, err := seriesDeletionsPath(c)
			if err != nil {
				return err
			}
			form, err := deletionForm(c)
			if err != nil {
				return usageError(err)
			}
			r := withChangeFlags(c, request{method: http.MethodPost, path: path, form: form})
			return sendAndPrint(c, std, r, func(a admin.DeletedSeries) { std.deletedSeries(c, a) })
		},
	}
}

// deletionForm returns the parameters of a deletion. It refuses ambiguous input that other commands
// accept, because it could delete more than was meant.
func deletionForm(c *cli.Context) (url.Values, error) {
	for _, name := range []string{"tenant", "start", "end"} {
		if slices.Contains(typedFlagsOf(c).repeated, name) {
			return nil, fmt.Errorf("--%s was given more than once: a deletion has one tenant and one time range", name)
		}
	}
	form, now := queryOf(c, "now"), time.Now()
	for _, selector := range c.Args().Slice() {
		if _, isBool := usertext.Bool(selector); isBool && len(selector) > 1 && c.Bool("now") {
			return nil, fmt.Errorf(`%[1]q is ambiguous: write --now=%[1]s, or select that metric with {__name__=%[1]q}`, selector)
		}
		form.Add("match[]", selector)
	}
	for _, name := range []string{"start", "end"} {
		if !c.IsSet(name) {
			continue
		}
		if err := usertext.CheckUnixTime(c.String(name), now); err != nil {
			return nil, fmt.Errorf("--%s %w", name, err)
		}
		at, err := timeFlag(c, name, now, usertext.AnyLength)
		if err != nil {
			return nil, err
		}
		form.Set(name, at.UTC().Format(time.RFC3339Nano))
	}
	return form, nil
}

// deletedSeries prints the outcome of a deletion, and to stderr its scope and how to undo it.
func (s stdio) deletedSeries(c *cli.Context, a admin.DeletedSeries) {
	tenant := c.String("tenant")
	done := fmt.Sprintf("created deletion %d of tenant %s", a.ID, tenant)
	if m := a.Matched; m != nil {
		s.matchedSeries(m)
		done = fmt.Sprintf("deleted samples of %d series of tenant %s", m.Series, tenant)
	}
	for _, w := range a.Warnings {
		printWarning(s.err, w)
	}
	s.changed(done, a.Outcome)
	if a.MatchedSeries != nil {
		s.notef("matched %d series\n", *a.MatchedSeries)
	}
	d := a.Deletion
	if d == nil {
		return
	}
	s.notef("%s, from %s to %s\n", strings.Join(d.Selectors, " or "), cmp.Or(d.Start, "the oldest sample"), d.End)
	undo := onSameNode(c, fmt.Sprintf("muster series undelete --tenant %s %d", shell.Word(tenant), a.ID))
	switch {
	case d.State != admin.DeletionPending && a.DryRun:
		s.notef("  The deletion could not be undone.\n")
	case d.State != admin.DeletionPending:
		s.notef("  The deletion cannot be undone. `muster series deletions` shows the progress of the erasure.\n")
	case a.DryRun:
		s.notef("  The deletion could be undone until %s.\n", d.Final)
	case a.MatchedSeries != nil && *a.MatchedSeries == 0:
		s.notef("  The deletion still applies to late, imported and uncounted samples. Until %s, this cancels it:\n  %s\n", d.Final, undo)
		return
	default:
		s.notef("  The samples are hidden, and will be erased after %s. Until then, this restores them:\n  %s\n", d.Final, undo)
	}
	if !c.IsSet("end") {
		s.notef("  Newer samples are not deleted: fix the sender or add a relabel rule, or the series will return.\n")
	}
}

func (s stdio) matchedSeries(m *admin.MatchedSeries) {
	rows := make([][]string, 0, len(m.Largest))
	for _, one := range m.Largest {
		rows = append(rows, []string{display.Visible(one.Metric, ""), fmt.Sprint(one.Series)})
	}
	s.table([]string{"METRIC", "MATCHING SERIES"}, rows)
	if len(rows) < m.Metrics {
		s.notef("only the largest %d of %d metrics are listed\n", len(rows), m.Metrics)
	}
	for _, w := range m.Warnings {
		printWarning(s.err, w)
	}
}
