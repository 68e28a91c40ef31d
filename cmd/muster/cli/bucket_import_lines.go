package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/cmd/muster/cli/jsonlines"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/overlap"
)

// isLines reports whether the source of an import is an export of VictoriaMetrics instead of a directory.
func isLines(source string) bool {
	info, err := os.Stat(source)
	return source == "-" || err == nil && !info.IsDir()
}

// sourceName returns the name of an import's source for messages.
func sourceName(source string) string {
	if source == "-" {
		return "standard input"
	}
	return source
}

// convert writes the samples of an export as blocks into dir.
func (im *importRun) convert(source, dir string) error {
	ctx := im.c.Context
	from, to := io.Pipe()
	defer from.Close()
	stop := context.AfterFunc(ctx, func() { to.CloseWithError(ctx.Err()) })
	defer stop()
	go func() { to.CloseWithError(copySource(to, source)) }() // not awaited: a signal does not end a read of standard input
	counts, err := jsonlines.Convert(ctx, from, dir, im.notef)
	if err != nil {
		f := failureOf(fmt.Errorf("nothing was imported: %s: %w", sourceName(source), err))
		if errors.Is(err, jsonlines.ErrEmpty) {
			f.Next = "check the export's match[], start and end"
		}
		return f
	}
	im.Source = &counts
	im.notef("%s has %d samples\n", sourceName(source), counts.Samples)
	if counts.Repeated > 0 {
		im.notef("%d of them repeat a timestamp of their series and are left out; the largest value is kept\n", counts.Repeated)
	}
	return nil
}

// newGaps returns the sender of the converted blocks.
func (im *importRun) newGaps() *overlap.Gaps {
	g := &overlap.Gaps{Tenant: &importTenant{cl: im.cl, id: im.Tenant, isStrict: true}, EndMs: endOfTomorrow(im.listing.ListedMs)}
	for _, l := range im.listing.Losses {
		if l.Damage != "" {
			g.Damaged = g.Damaged.Add(tombstones.Interval{Mint: l.MinTime, Maxt: l.MaxTime - 1})
		}
	}
	for _, b := range im.missing {
		g.EndMs = max(g.EndMs, b.Times().Maxt)
	}
	return g
}

// checkPendingDeletions refuses lines whose series and times a deletion hides that can be undone. The tenant's hidden
// samples would look like a gap, and conflict with the import when they return.
func (im *importRun) checkPendingDeletions() error {
	pending := slices.DeleteFunc(slices.Clone(im.listing.Deletions), func(d layout.Deletion) bool { return d.Final != 0 || d.IsExpiry() })
	for i := 0; im.isLines && i < len(im.missing); i++ {
		ids, err := im.missing[i].MatchingDeletions(im.c.Context, pending, nil)
		if err != nil {
			return err
		}
		if len(ids) > 0 {
			return &failure{
				Code: exitConflict,
				Text: fmt.Sprintf("%snothing was imported: deletion %d hides series and times of the export, so the tenant's gaps are not known", im.prefix, ids[0]),
				Next: fmt.Sprintf("run `%s`, leave the series out with --match, or wait until the deletion is final", im.commandFor("series undelete", ids[0])),
			}
		}
	}
	return nil
}

func copySource(to io.Writer, source string) (err error) {
	from := os.Stdin
	if source != "-" {
		from, err = os.Open(source)
		if err != nil {
			return err
		}
		defer from.Close()
	}
	_, err = io.Copy(to, from)
	return err
}

// explainFullDisk adds the remedy to an error of this machine's disk, where an import writes only temporary files.
func explainFullDisk(err error) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	f := failureOf(err)
	f.Next = "the temporary directory " + os.TempDir() + " is full: set TMPDIR to a directory with more space, and repeat the command" + f.undo
	return f
}
