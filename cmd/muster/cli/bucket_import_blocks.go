package cli

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship/importer"
)

// endOfTomorrow is the default end of an import, because a deletion cannot remove samples of the future. It changes
// only once a day, and with it the key of a block that it cuts.
func endOfTomorrow(nowMs int64) int64 {
	const day = 24 * time.Hour
	return time.UnixMilli(nowMs).Truncate(day).Add(2*day).UnixMilli() - 1
}

// applySettings reads the settings of the split, and applies ignored_external_labels to the names that --label does not have.
func (im *importRun) applySettings(blocks []importer.ImportBlock, given map[string]string) error {
	var settings struct {
		Names      []string `json:"ignored_external_labels"`
		SplitLabel string   `json:"split_tenant_label"`
		KeepLabel  bool     `json:"keep_split_label"`
	}
	err := im.cl.do(im.c.Context, getRequest(settingsPath), &settings)
	im.selection.Label = settings.SplitLabel
	im.selection.Keep = settings.KeepLabel
	names := without(settings.Names, sortedKeys(given))
	for i := range blocks {
		blocks[i].Ignore(names)
	}
	return err
}

// options uses the flags' text, so that a command with a relative time can be repeated.
func (im *importRun) options() (o importer.ImportOptions) {
	if selectors := matchFlags(im.c); len(selectors) > 0 {
		o.Series = fmt.Sprintf(" match %q", slices.Sorted(slices.Values(selectors)))
	}
	if im.c.IsSet("start") || im.c.IsSet("end") {
		o.Times = fmt.Sprintf(" start %q end %q", im.c.String("start"), im.c.String("end"))
	}
	return o
}

// choose returns the blocks that the tenant lacks.
func (im *importRun) choose(dir string, all []importer.ImportBlock, listing admin.ImportListing) (chosen []importer.ImportBlock, _ error) {
	im.Skipped = map[string]string{}
	tenants := map[string]bool{}
	sources := map[string]bool{} // also those of Cortex
	future := 0
	for _, b := range all {
		tenant := b.Thanos.Labels[listing.Target.Labels.Tenant]
		b.Options = im.options()
		b.Limit(im.times[0], im.times[1])
		hasFuture := !im.c.IsSet("end") && b.Limit(im.times[0], endOfTomorrow(listing.ListedMs))
		isOutside := b.Times().Mint > b.Times().Maxt
		switch {
		case im.c.IsSet("source-tenant") && !slices.Contains([]string{tenant, b.SourceTenant()}, im.c.String("source-tenant")):
			continue
		case b.Marked:
			im.skip(b, "it has a deletion-mark.json")
			continue
		case b.Thanos.Downsample.Resolution > 0:
			im.skip(b, "it is downsampled")
		case im.setAside(b, listing):
		case isOutside && hasFuture:
			future++
			im.skip(b, "it starts in the future, at "+time.UnixMilli(b.MinTime).UTC().Format(time.RFC3339))
		case isOutside && b.MinTime < b.MaxTime:
			im.skip(b, "it is outside of --start and --end")
		default:
			if hasFuture {
				future++
				im.notef("skipping the part of %s that is in the future\n", b.ULID)
			}
			chosen = append(chosen, b)
		}
		tenants[tenant] = true
		sources[b.SourceTenant()] = true
	}
	delete(sources, "")
	if len(tenants) == 1 && len(sources) > 1 {
		im.warn(fmt.Sprintf("%s has blocks of several tenants, which the import mixes: %q; select one with --source-tenant", dir, sortedKeys(sources)))
	}
	if future > 0 {
		im.warn(fmt.Sprintf("samples more than a day in the future are not imported (blocks: %d); check the unit of their timestamps, which is seconds in OpenMetrics, or include them with --end", future))
	}
	if wal, _ := os.ReadDir(filepath.Join(dir, "wal")); len(wal) > 0 {
		im.warn("samples that are only in " + filepath.Join(dir, "wal") + ", usually the last two to three hours, are not imported; a Prometheus snapshot includes them")
	}
	switch {
	case len(tenants) > 1:
		return nil, &failure{Code: exitUsage, Text: fmt.Sprintf("%s has blocks of several tenants: %q", dir, sortedKeys(tenants)), Next: "select one with --source-tenant"}
	case len(all) == 0:
		return nil, &failure{Code: exitFailed, Text: dir + " has no blocks", Next: "pass the directory that contains the blocks, such as Prometheus' data directory or one tenant's directory of Thanos Receive"}
	case len(chosen)+im.Present+future == 0:
		return nil, allSkipped(dir)
	}
	return chosen, nil
}

// setAside records a block that has expired or is already imported, and reports whether it is such a block.
func (im *importRun) setAside(b importer.ImportBlock, listing admin.ImportListing) bool {
	b.Undoable = listing.UndoableKeys
	switch {
	case hasExpired(b, listing):
		im.skip(b, "it is older than the tenant's bucket_retention")
	case b.IsIn(listing.Present):
		im.Present++
		im.present = append(im.present, b)
	default:
		return false
	}
	return true
}

// hasExpired reports whether a block is past the tenant's bucket_retention.
func hasExpired(b importer.ImportBlock, listing admin.ImportListing) bool {
	return listing.ExpiredMs > 0 && b.MaxTime <= listing.ExpiredMs
}

// warnOfSharedBlocks names the imports whose undo would remove skipped blocks, unless this run only repeats them.
func (im *importRun) warnOfSharedBlocks() {
	skipped := map[uint64]int{}
	for _, b := range im.present {
		skipped[b.Undoable[b.KeyIn(im.listing.Present)]]++
	}
	total := map[uint64]int{}
	for _, number := range im.listing.UndoableKeys {
		total[number]++
	}
	for _, number := range slices.Sorted(maps.Keys(total)) {
		isRepeated := im.Imported == 0 && skipped[number] == total[number]
		if skipped[number] > 0 && !isRepeated {
			im.warn(fmt.Sprintf("import %d already has %d of the blocks; if you undo it, repeat this command", number, skipped[number]))
		}
	}
}

func allSkipped(dir string) error {
	return &failure{Code: exitFailed, Text: "all blocks in " + dir + " were skipped", Next: "check --source-tenant, --start, --end, the tenant's bucket_retention and the blocks' deletion marks"}
}
