package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/overlap"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func bucketCommand(std stdio) *cli.Command {
	return &cli.Command{Name: "bucket", Usage: "add blocks to the bucket, erase deleted series from it, and take it over after a recovery", Subcommands: []*cli.Command{{
		Name:  "import",
		Usage: "import blocks of Prometheus, Thanos, Cortex or Mimir into a tenant, and wait until they can be queried",
		Description: "DIR is a directory of blocks, or one block, on this machine. It is not modified. All blocks are\n" +
			"verified first, and compared with each other and with the tenant. Each is then rewritten in TMPDIR\n" +
			"and uploaded through the node. Repeating the command imports only the blocks that are missing.",
		ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant that receives the samples"},
			&cli.StringSliceFlag{Name: "label", KeepSpace: true, Usage: "add NAME=VALUE to series without that label, like external_labels; NAME= omits a block's external label"},
			&cli.StringFlag{Name: "source-tenant", Usage: "import only the blocks whose external tenant label has this value"},
			&cli.StringFlag{Name: "start", Usage: "time of the first sample to import: " + timeForms, DefaultText: "the oldest sample"},
			&cli.StringFlag{Name: "end", Usage: "time of the last sample to import", DefaultText: "the end of tomorrow in UTC"},
			dryRunFlag(),
			&cli.BoolFlag{Name: "no-wait", Usage: "return once the blocks are in the bucket"},
			&cli.DurationFlag{Name: "timeout", Usage: "how long to wait for the Store Gateways", DefaultText: "no limit"},
		},
		Action: func(c *cli.Context) error {
			return (&importRun{c: c, std: std, Tenant: c.String("tenant"), DryRun: c.Bool("dry-run")}).run(c.Args().First())
		},
	}, bucketImportsCommand(std), bucketUndoImportCommand(std), bucketEraseCommand(std), bucketTakeOverCommand(std)}}
}

// importRun is one import. Its exported fields are the JSON output.
type importRun struct {
	c   *cli.Context
	std stdio
	cl  *client

	times   [2]int64 // --start and --end
	reader  importTenant
	pair    overlap.Pair
	present []ship.ImportBlock

	Tenant   string `json:"tenant"`
	DryRun   bool   `json:"dry_run"`
	Imported int    `json:"imported_blocks"`
	Samples  uint64 `json:"imported_samples"`
	Present  int    `json:"present_blocks"`
	// Skipped maps block IDs to reasons.
	Skipped   map[string]string `json:"skipped"`
	Queryable bool              `json:"queryable"`
	// LeftOut counts the samples for whose times the other server of a pair is used.
	LeftOut    uint64         `json:"left_out_samples"`
	Comparison overlap.Report `json:"comparison"`
	importRecord
}

func (im *importRun) path() string { return "/api/v1/imports/" + url.PathEscape(im.Tenant) }

func (im *importRun) run(dir string) error {
	if im.Tenant == "" {
		return usageError(errors.New("muster bucket import needs --tenant"))
	}
	added, err := importLabels(im.c)
	if err != nil {
		return err
	}
	im.times, err = importRange(im.c)
	if err != nil {
		return err
	}
	if im.cl, err = newClient(im.c); err != nil {
		return err
	}
	defer im.cl.http.CloseIdleConnections()
	var listing admin.ImportListing
	if err := im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path(), dryRun: true}, &listing); err != nil {
		return err
	}
	blocks, err := ship.FindImports(dir, listing.Target, added)
	if err == nil {
		err = im.omitIgnored(blocks, added)
	}
	if err != nil {
		return err
	}
	if blocks, err = im.choose(dir, blocks, listing); err != nil {
		return err
	}
	im.preparePair(blocks, added)
	if err := im.verify(blocks); err != nil {
		return err
	}
	final, err := listing.Deletions.Final()
	if err != nil {
		return err
	}
	im.prepareRecord(listing, slices.Concat(blocks, im.present))
	for i, b := range blocks {
		b.Deleted, b.Present = final, listing.Present
		if err := im.upload(b, fmt.Sprintf("%d/%d", i+1, len(blocks))); err != nil {
			f := &failure{Code: exitFailed, Text: err.Error(), cause: err}
			errors.As(err, &f)
			f.Text, f.Next = fmt.Sprintf("import block %s: %s", b.Dir, f.Text), cmp.Or(f.Next, "repeat the command to import the remaining blocks")
			f.Next += im.undoAdvice()
			return f
		}
	}
	im.warnOfUnread()
	if !im.DryRun {
		if err := im.finish(listing.Target); err != nil {
			return err
		}
	}
	return im.print()
}

// preparePair reads the tenant's ha settings, and orders the blocks for them.
func (im *importRun) preparePair(blocks []ship.ImportBlock, added map[string]string) {
	im.reader = importTenant{cl: im.cl, id: im.Tenant}
	ha, err := im.reader.ha(im.c.Context)
	if err != nil {
		warn(im.c, "the tenant's ha settings are not applied, because they could not be read: "+err.Error())
	}
	value, given := added[ha.ReplicaLabel]
	ha.Omitted = given && value == ""
	im.pair = overlap.Pair{HA: ha, Tenant: &im.reader}
	im.pair.Prepare(im.present, blocks)
}

func (im *importRun) notef(format string, args ...any) {
	if !wantsJSON(im.c) { // stderr then has only a JSON error
		im.std.notef(format, args...)
	}
}

func (im *importRun) skip(b ship.ImportBlock, reason string) {
	im.Skipped[b.ULID.String()] = reason
	im.notef("skipping %s: %s\n", b.ULID, reason)
}

// endOfTomorrow is the default end of an import, because a deletion cannot remove samples of the future. It changes
// only once a day, and with it the key of a block that it cuts.
func endOfTomorrow(nowMs int64) int64 {
	const day = 24 * time.Hour
	return time.UnixMilli(nowMs).Truncate(day).Add(2*day).UnixMilli() - 1
}

// omitIgnored applies the setting ignored_external_labels to the names that --label does not have.
func (im *importRun) omitIgnored(blocks []ship.ImportBlock, given map[string]string) error {
	var settings struct {
		Names []string `json:"ignored_external_labels"`
	}
	err := im.cl.do(im.c.Context, getRequest(settingsPath), &settings)
	names := without(settings.Names, sortedKeys(given))
	for i := range blocks {
		blocks[i].Ignore(names)
	}
	return err
}

// choose returns the blocks that the tenant lacks.
func (im *importRun) choose(dir string, all []ship.ImportBlock, listing admin.ImportListing) (chosen []ship.ImportBlock, _ error) {
	im.Skipped = map[string]string{}
	tenants := map[string]bool{}
	sources := map[string]bool{} // also those of Cortex
	future := 0
	for _, b := range all {
		tenant := b.Thanos.Labels[listing.Target.Labels.Tenant]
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
		case listing.ExpiredMs > 0 && b.MaxTime <= listing.ExpiredMs:
			im.skip(b, "it is older than the tenant's bucket_retention")
		case b.IsIn(listing.Present):
			im.Present++
			im.present = append(im.present, b)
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
		warn(im.c, fmt.Sprintf("%s has blocks of several tenants, which the import mixes: %q; select one with --source-tenant", dir, sortedKeys(sources)))
	}
	if future > 0 {
		warn(im.c, fmt.Sprintf("samples more than a day in the future are not imported (blocks: %d); check the unit of their timestamps, which is seconds in OpenMetrics, or include them with --end", future))
	}
	if wal, _ := os.ReadDir(filepath.Join(dir, "wal")); len(wal) > 0 {
		warn(im.c, "samples that are only in "+filepath.Join(dir, "wal")+", usually the last two to three hours, are not imported; a Prometheus snapshot includes them")
	}
	switch {
	case len(tenants) > 1:
		return nil, &failure{Code: exitUsage, Text: fmt.Sprintf("%s has blocks of several tenants: %q", dir, sortedKeys(tenants)), Next: "select one with --source-tenant"}
	case len(all) == 0:
		return nil, &failure{Code: exitFailed, Text: dir + " has no blocks", Next: "pass the directory that contains the blocks, such as Prometheus' data directory or one tenant's directory of Thanos Receive"}
	case len(chosen)+im.Present+future == 0:
		return nil, &failure{Code: exitFailed, Text: "all blocks in " + dir + " were skipped", Next: "check --source-tenant, --start, --end, the tenant's bucket_retention and the blocks' deletion marks"}
	}
	return chosen, nil
}

// verify checks all checksums, names every damaged block, and warns of overlaps that change the results of queries.
func (im *importRun) verify(blocks []ship.ImportBlock) error {
	var damaged []string
	check := overlap.Check{TenantID: im.Tenant, Tenant: &im.reader, HA: im.pair.HA}
	for i, b := range overlap.LargestFirst(blocks) {
		im.notef("verifying %d/%d %s\n", i+1, len(blocks), b.ULID)
		err := check.Add(im.c.Context, b)
		if errors.Is(err, blockdir.ErrDamaged) {
			damaged = append(damaged, fmt.Sprintf("block %s is %v", b.Dir, err))
		} else if err != nil {
			return fmt.Errorf("verify block %s: %w", b.Dir, err)
		}
	}
	if len(damaged) > 0 {
		return &failure{Code: exitFailed, Text: "nothing was imported: " + strings.Join(damaged, "; "), Next: "restore each damaged block or move it out of the directory, and repeat the command"}
	}
	im.Comparison = check.Report()
	if im.Comparison.Sampled {
		im.notef("compared a sample: %d of %d series, so the counts are lower bounds\n", im.Comparison.Compared, im.Comparison.Series)
	}
	for _, f := range im.Comparison.Findings {
		warn(im.c, f.String())
	}
	if im.Comparison.NotCompared != "" {
		warn(im.c, im.Comparison.NotCompared)
	}
	im.warnOfUnread()
	return nil
}

// warnOfUnread warns once if some of the tenant's samples could not be read.
func (im *importRun) warnOfUnread() {
	if im.reader.unread == nil {
		return
	}
	text := "the blocks were not compared with all of the tenant's samples"
	if im.pair.HA.Omitted {
		text += ", so it may get both servers' samples for the same times"
	}
	text += ": " + im.reader.unread.Error()
	if text != im.Comparison.NotCompared {
		im.Comparison.NotCompared = text
		warn(im.c, text)
	}
}

// upload rewrites a block and, except in a dry run, uploads it.
func (im *importRun) upload(b ship.ImportBlock, position string) error {
	verb, added := "importing", ""
	if im.DryRun {
		verb = "would import"
	}
	if !b.Added.IsEmpty() {
		added = ", adding " + b.Added.String()
	}
	im.notef("%s %s %s: %s to %s, %d series%s\n", verb, position, b.ULID,
		time.UnixMilli(b.Times().Mint).UTC().Format(time.RFC3339), time.UnixMilli(b.Times().Maxt+1).UTC().Format(time.RFC3339), b.Stats.NumSeries, added)
	samples, err := im.pair.Send(im.c.Context, b, func(stream io.Reader) error {
		if im.DryRun {
			return nil
		}
		return im.sendBlock(b, stream)
	})
	im.Samples += samples
	switch {
	case samples > 0:
		im.Imported++
	case err != nil:
	case im.pair.LeftOut > im.LeftOut:
		im.skip(b, "the pair's samples for its times are already there")
	default:
		im.skip(b, "it is empty, or all its samples are deleted")
	}
	im.LeftOut = im.pair.LeftOut
	return err
}

// maxImportPause limits the backoff between polls, for each of which every member asks its gateways.
const maxImportPause = 8 * time.Second

// finish adds the blocks to the catalogue, and waits until the members can query them.
func (im *importRun) finish(to ship.ImportTarget) error {
	var listing admin.ImportListing
	switch err := im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path()}, &listing); {
	case err != nil:
		return err
	case listing.Target.Incarnation != to.Incarnation:
		return &failure{Code: exitConflict, Text: "the tenant was replaced during the import", Next: "repeat the command"}
	}
	im.findDeletions(listing.Deletions)
	if im.c.Bool("no-wait") {
		return nil
	}
	began := time.Now()
	return im.std.wait(im.c.Context, im.c.Duration("timeout"), func(ctx context.Context) (progress, error) {
		select {
		case <-time.After(min(time.Since(began)/10, maxImportPause)):
		case <-ctx.Done():
		}
		var p admin.ImportProgress
		if err := im.cl.do(ctx, getRequest(fmt.Sprintf("%s?listed_ms=%d", im.path(), listing.ListedMs)), &p); err != nil || p.Waiting != "" {
			return progress{text: "waiting: " + p.Waiting}, err
		}
		warn(im.c, p.Warnings...)
		im.Queryable = len(p.Warnings) == 0
		return progress{done: true}, nil
	}, func(last string) *failure {
		return &failure{Text: "the blocks are in the bucket, but cannot be queried yet: " + strings.TrimPrefix(last, "waiting: "), Next: "repeat the command to wait longer"}
	})
}

func (im *importRun) print() error {
	im.reportDeletions()
	if wantsJSON(im.c) {
		return im.std.json(im)
	}
	if im.DryRun {
		im.std.printf("dry run, nothing was changed; the command would have ")
	}
	im.std.printf("imported %d samples into tenant %s (blocks: %d new, %d already imported, %d skipped)\n", im.Samples, im.Tenant, im.Imported, im.Present, len(im.Skipped))
	if im.LeftOut > 0 {
		im.std.printf("left out %d samples, to keep one server of the pair for each series and time\n", im.LeftOut)
	}
	im.printUndo()
	if im.Queryable && (im.Imported+im.Present > 0 || im.LeftOut > 0) {
		im.std.printf("the samples can be queried\n")
	}
	return nil
}
