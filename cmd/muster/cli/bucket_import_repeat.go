package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
)

// findHidden finds the deletions that hide samples of earlier imports although the tenant's series_retention keeps them.
// before is the listing from before the uploads.
func (im *importRun) findHidden(before admin.ImportListing) error {
	r := &im.importRecord
	expiring, err := im.listing.Expiring.Compile()
	if err != nil {
		return err
	}
	for _, b := range r.offered {
		first, isRepeated := b.FirstImport(before.Present, before.FirstImports)
		if !isRepeated {
			continue
		}
		var suspects layout.Deletions
		for _, d := range r.current {
			if slices.Contains(r.matches[b.Dir], d.ID) && !slices.Contains(r.hiding, d.ID) && im.failsRepeat(d, first) {
				suspects = append(suspects, d)
			}
		}
		ids, err := b.MatchingDeletions(im.c.Context, suspects, expiring)
		if err != nil {
			return fmt.Errorf("%ssearch block %s for deleted series: %w", im.prefix, b.Dir, err)
		}
		r.hiding = append(r.hiding, ids...)
	}
	return nil
}

// failsRepeat reports whether a deletion that selects samples of a block fails the repetition of the import with the
// number first. That import has warned of an older deletion, and succeeded. Both numbers are revisions.
func (im *importRun) failsRepeat(d layout.Deletion, first uint64) bool {
	if d.IsExpiry() {
		return !slices.ContainsFunc(im.listing.Expiring, func(entry layout.Deletion) bool { return entry.LossID() == d.LossID() })
	}
	return d.ID > first
}

// hiddenFailure returns the failure for the results of findHidden, or nil. It omits the selectors, which may hold a secret.
func hiddenFailure(runs []*importRun) error {
	var causes, undelete, forget []string
	for _, im := range runs {
		for _, d := range im.current {
			if !slices.Contains(im.hiding, d.ID) {
				continue
			}
			cause := fmt.Sprintf("deletion %d of tenant %s", d.ID, im.Tenant)
			if d.IsExpiry() {
				cause += " (a step of a former series_retention)"
			}
			causes = append(causes, cause)
			if d.Final == 0 {
				undelete = append(undelete, "`"+im.commandFor("series undelete", d.ID)+"`")
			} else {
				forget = append(forget, "`"+im.commandFor("series forget", d.ID)+"`")
			}
		}
	}
	if len(causes) == 0 {
		return nil
	}
	var steps []string
	if len(undelete) > 0 {
		steps = append(steps, "run "+strings.Join(undelete, " and "))
	}
	if len(forget) > 0 {
		steps = append(steps, "wait for the state erased in `muster series deletions`, run "+strings.Join(forget, " and ")+", and repeat the command")
	}
	return &failure{
		Code: exitConflict,
		Text: "samples of an earlier import of these blocks are hidden or erased by " + strings.Join(causes, " and "),
		Next: "if you need these samples, " + strings.Join(steps, "; then "),
	}
}

// checkStillPresent fails if a block that was skipped as already imported is absent from a later listing.
func (im *importRun) checkStillPresent() error {
	for _, b := range im.present {
		if !b.IsIn(im.listing.Present) && !hasExpired(b, im.listing) {
			return &failure{Code: exitConflict, Text: fmt.Sprintf("%sthe earlier import of block %s was undone or lost while this import ran", im.prefix, b.Dir), Next: "repeat the command"}
		}
	}
	return nil
}

// warnOfLosses names a damaged and a missing block of the import's times whose loss the import has not ended.
func (im *importRun) warnOfLosses() {
	var damaged, missing []string
	for _, l := range im.listing.Losses {
		overlaps := func(b importer.ImportBlock) bool { return l.MinTime <= b.Times().Maxt && b.Times().Mint < l.MaxTime }
		switch {
		case !slices.ContainsFunc(im.offered, overlaps):
		case l.Damage != "":
			damaged = append(damaged, l.ID)
		default:
			missing = append(missing, l.ID)
		}
	}
	list := onSameNode(im.c, "muster bucket losses")
	if len(damaged) > 0 {
		im.Queryable = false
		im.warn(fmt.Sprintf("queries of these times still fail on damaged blocks, such as %s: see `%s`; restore each block, or repeat all imports whose samples it has", damaged[0], list))
	}
	if len(missing) > 0 {
		im.warn(fmt.Sprintf("queries of these times are still incomplete because of missing blocks, such as %s: see `%s`; if you know that other blocks have all its samples, run `%s`",
			missing[0], list, onSameNode(im.c, "muster bucket withdraw-loss "+missing[0])))
	}
}
