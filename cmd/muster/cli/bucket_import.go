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
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/export"
	"github.com/muster-metrics/muster/cmd/muster/cli/jsonlines"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/overlap"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func bucketCommand(std stdio) *cli.Command {
	return &cli.Command{Name: "bucket", Usage: "add blocks to the bucket, erase deleted series from it, verify it, and take it over after a recovery", Subcommands: []*cli.Command{{
		Name:  "import",
		Usage: "import blocks of Prometheus, Thanos, Cortex or Mimir, or an export of VictoriaMetrics, into a tenant, and wait until they can be queried",
		Description: "SOURCE is a directory of blocks, one block, or a file with VictoriaMetrics' JSON lines, plain or\n" +
			"gzipped; - reads the lines from stdin. It is not modified. All blocks are verified first, and\n" +
			"compared with each other and with the tenant. Each is then rewritten in TMPDIR and uploaded\n" +
			"through the node. Repeating the command imports only the blocks that are missing.",
		ArgsUsage: "SOURCE",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant that receives the samples; with --split, those of series without the label"},
			&cli.StringSliceFlag{Name: "match", Usage: "import only the series that match this selector, with their added labels; repeat the flag for each further selector"},
			&cli.BoolFlag{Name: "split", Usage: "import each series into the tenant in its split_tenant_label, and remove that label unless keep_split_label is set, as writes do"},
			&cli.StringSliceFlag{Name: "label", KeepSpace: true, Usage: "add NAME=VALUE to series without that label, like external_labels; NAME= omits a block's external label"},
			&cli.StringFlag{Name: "relabel", Usage: "apply the relabel rules in this file, after --label, --match and --split; - reads stdin"},
			&cli.StringFlag{Name: "source-tenant", Usage: "import only the blocks whose external tenant label has this value"},
			&cli.StringFlag{Name: "start", Usage: "time of the first sample to import: " + usertext.TimeForms, DefaultText: "the oldest sample"},
			&cli.StringFlag{Name: "end", Usage: "time of the last sample to import", DefaultText: "the end of tomorrow in UTC"},
			dryRunFlag(),
			&cli.BoolFlag{Name: "no-wait", Usage: "return once the blocks are in the bucket"},
			&cli.DurationFlag{Name: "timeout", Usage: "how long to wait for the Store Gateways", DefaultText: "no limit"},
		},
		Action: func(c *cli.Context) error {
			im := &importRun{c: c, std: std, Tenant: c.String("tenant"), DryRun: c.Bool("dry-run")}
			return explainFullDisk(im.run(c.Args().First()))
		},
	}, bucketImportsCommand(std), bucketUndoImportCommand(std), bucketEraseCommand(std), bucketVerifyCommand(std), bucketTakeOverCommand(std), bucketLossesCommand(std), bucketWithdrawLossCommand(std)}}
}

// importRun is the import into one tenant. Its exported fields are the JSON output.
type importRun struct {
	c   *cli.Context
	std stdio
	cl  *client
	// prefix names the tenant in the messages of a split import.
	prefix string

	times     [2]int64 // --start and --end
	reader    importTenant
	pair      overlap.Pair
	gaps      *overlap.Gaps // nil unless the import reads JSON lines
	isLines   bool
	grouped   *groupedWarnings // nil unless the import is split
	present   []importer.ImportBlock
	missing   []importer.ImportBlock
	listing   admin.ImportListing // the latest
	selection importer.Selection

	Tenant   string `json:"tenant"`
	DryRun   bool   `json:"dry_run"`
	Imported int    `json:"imported_blocks"`
	Samples  uint64 `json:"imported_samples"`
	Present  int    `json:"present_blocks"`
	// Skipped maps block IDs to reasons.
	Skipped   map[string]string `json:"skipped"`
	Queryable bool              `json:"queryable"`
	// LeftOut counts the samples for whose times the other server of a pair is used, or those of JSON lines for whose
	// times the tenant has samples. Corrected counts the values whose rounding would have looked like a counter reset.
	LeftOut    uint64         `json:"left_out_samples"`
	Corrected  uint64         `json:"corrected_samples"`
	Comparison overlap.Report `json:"comparison"`
	// Source is nil unless the import reads JSON lines.
	Source *jsonlines.Counts `json:"source,omitempty"`
	importRecord
}

func (im *importRun) path() string { return "/api/v1/imports/" + url.PathEscape(im.Tenant) }

func (im *importRun) run(source string) error {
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
	im.selection = importer.Selection{Home: im.Tenant, Split: im.c.Bool("split")}
	im.selection.Match, err = importSelectors(im.c)
	if err != nil {
		return err
	}
	im.selection.Rules, err = importRules(im.c)
	if err != nil {
		return err
	}
	if im.cl, err = newClient(im.c); err != nil {
		return err
	}
	defer im.cl.http.CloseIdleConnections()
	if err := im.list(); err != nil {
		return err
	}
	dir := source
	im.isLines = isLines(source)
	if im.isLines {
		dir, err = os.MkdirTemp("", "muster-import-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		if err := im.convert(source, dir); err != nil {
			return err
		}
	}
	if gap := export.Shortfall(dir); gap != "" {
		im.warn(gap)
	}
	blocks, err := importer.FindImports(dir, im.listing.Target, added)
	if err == nil {
		err = im.applySettings(blocks, added)
	}
	if err != nil {
		return err
	}
	runs, err := im.plan(sourceName(source), blocks)
	if err != nil {
		return err
	}
	defer im.releaseGrouped()
	if err := importAll(runs, added); err != nil {
		return err
	}
	if im.selection.Split {
		err = im.printSplit(runs)
	} else {
		err = im.print()
	}
	return cmp.Or(err, hiddenFailure(runs))
}

// list reads the tenant's imported blocks and deletions.
func (im *importRun) list() error {
	return im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path(), dryRun: true}, &im.listing)
}

// importAll imports the blocks of all tenants. After an interruption, its error wraps that of the context.
func importAll(runs []*importRun, added map[string]string) error {
	err := checkAndUpload(runs, added)
	if interrupted := runs[0].c.Context.Err(); interrupted != nil && !errors.Is(err, interrupted) {
		return interrupted // an interrupted read can look like any fault, or like an empty result
	}
	return err
}

// checkAndUpload checks the blocks of all tenants before the first upload, and uploads all before it waits.
func checkAndUpload(runs []*importRun, added map[string]string) error {
	for _, im := range runs {
		im.preparePair(im.missing, added)
		if err := im.verify(im.missing); err != nil {
			return err
		}
		if err := cmp.Or(im.checkFormerSteps(), im.checkPendingDeletions()); err != nil {
			return err
		}
	}
	for _, im := range runs {
		if err := im.uploadMissing(); err != nil {
			return err
		}
	}
	for _, im := range runs {
		if err := im.await(); err != nil {
			return err
		}
		if !im.DryRun {
			im.warnOfLosses()
		}
	}
	return nil
}

func (im *importRun) uploadMissing() error {
	final, err := im.listing.Deletions.Final()
	if err != nil {
		return err
	}
	im.prepareRecord(im.listing, slices.Concat(im.missing, im.present))
	for i, b := range im.missing {
		b.Deleted, b.Present = final, im.listing.Present
		if err := im.upload(b, fmt.Sprintf("%d/%d", i+1, len(im.missing))); err != nil {
			f := &failure{Code: exitFailed, Text: err.Error(), cause: err}
			errors.As(err, &f)
			f.Text = fmt.Sprintf("%simport block %s: %s", im.prefix, b.Dir, f.Text)
			f.undo = im.undoAdvice()
			f.Next = cmp.Or(f.Next, "repeat the command to import the remaining blocks") + f.undo
			return f
		}
	}
	im.warnOfUnread()
	im.warnOfSharedBlocks()
	before := im.listing
	if !im.DryRun {
		if err := im.publish(); err != nil {
			return err
		}
	}
	return im.findHidden(before)
}

// preparePair reads the tenant's ha settings, and orders the blocks for them.
func (im *importRun) preparePair(blocks []importer.ImportBlock, added map[string]string) {
	im.reader = importTenant{cl: im.cl, id: im.Tenant}
	ha, err := im.reader.ha(im.c.Context)
	if err != nil {
		im.warn("the tenant's ha settings are not applied, because they could not be read: " + err.Error())
	}
	value, given := added[ha.ReplicaLabel]
	ha.Omitted = given && value == ""
	im.pair = overlap.Pair{HA: ha, Tenant: &im.reader}
	im.pair.Prepare(im.present, blocks)
	if im.isLines {
		im.gaps = im.newGaps()
	}
}

func (im *importRun) notef(format string, args ...any) {
	if !wantsJSON(im.c) { // stderr then has only a JSON error
		im.std.notef("%s%s", im.prefix, fmt.Sprintf(format, args...))
	}
}

func (im *importRun) skip(b importer.ImportBlock, reason string) {
	im.Skipped[b.ULID.String()] = reason
	im.notef("skipping %s: %s\n", b.ULID, reason)
}

// verify checks all checksums, names every damaged block, and warns of overlaps that change the results of queries.
func (im *importRun) verify(blocks []importer.ImportBlock) error {
	check := overlap.Check{TenantID: im.Tenant, Tenant: &im.reader, HA: im.pair.HA, FillsGaps: im.isLines}
	err := im.verifyEach(overlap.LargestFirst(blocks), "verifying", func(b *importer.ImportBlock) error { return check.Add(im.c.Context, b) })
	if err != nil {
		return err
	}
	im.Comparison = check.Report()
	if im.Comparison.Sampled {
		im.notef("compared a sample: %d of %d series, so the counts are lower bounds\n", im.Comparison.Compared, im.Comparison.Series)
	}
	for _, f := range im.Comparison.Findings {
		im.warnLike(fmt.Sprint(f.Kind, f.With, f.Advice), f.String())
	}
	if im.Comparison.NotCompared != "" {
		im.warn(im.Comparison.NotCompared)
	}
	im.warnOfUnread()
	return nil
}

// verifyEach calls a function that verifies a block, and names every damaged block.
func (im *importRun) verifyEach(blocks []*importer.ImportBlock, verb string, verify func(*importer.ImportBlock) error) error {
	var damaged []string
	for i, b := range blocks {
		im.notef("%s %d/%d %s\n", verb, i+1, len(blocks), b.ULID)
		err := verify(b)
		if errors.Is(err, blockdir.ErrDamaged) {
			damaged = append(damaged, fmt.Sprintf("block %s is %v", b.Dir, err))
		} else if err != nil {
			return fmt.Errorf("verify block %s: %w", b.Dir, err)
		}
	}
	if len(damaged) > 0 {
		return &failure{Code: exitFailed, Text: "nothing was imported: " + strings.Join(damaged, "; "), Next: "restore each damaged block or move it out of the directory, and repeat the command"}
	}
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
		im.warn(text)
	}
}

// upload rewrites a block and, except in a dry run, uploads it.
func (im *importRun) upload(b importer.ImportBlock, position string) error {
	verb, added := "importing", ""
	if im.DryRun {
		verb = "would import"
	}
	if !b.Added.IsEmpty() {
		added = ", adding " + b.Added.String()
	}
	im.notef("%s %s %s: %s to %s, %d series%s\n", verb, position, b.ULID,
		time.UnixMilli(b.Times().Mint).UTC().Format(time.RFC3339), time.UnixMilli(b.Times().Maxt+1).UTC().Format(time.RFC3339), b.Stats.NumSeries, added)
	send, leftOut := im.pair.Send, &im.pair.LeftOut
	if im.gaps != nil {
		send, leftOut = im.gaps.Send, &im.gaps.LeftOut
		defer func() { im.Corrected = im.gaps.Corrected }()
	}
	samples, err := send(im.c.Context, b, func(stream io.Reader) error {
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
	case b.HasLastPart(): // deletions cover the other parts
		im.Present++
	case *leftOut > im.LeftOut && im.isLines:
		im.skip(b, "the tenant has samples for its times")
	case *leftOut > im.LeftOut:
		im.skip(b, "the pair's samples for its times are already there")
	default:
		im.skip(b, "it is empty, or all its samples are deleted")
	}
	im.LeftOut = *leftOut
	return err
}

// maxImportPause limits the backoff between polls, for each of which every member asks its gateways.
const maxImportPause = 8 * time.Second

// publish adds the blocks to the catalogue.
func (im *importRun) publish() error {
	var listing admin.ImportListing
	switch err := im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path()}, &listing); {
	case err != nil:
		return err
	case listing.Target.Incarnation != im.listing.Target.Incarnation:
		return &failure{Code: exitConflict, Text: im.prefix + "the tenant was replaced during the import", Next: "repeat the command"}
	}
	im.findDeletions(listing.Deletions)
	im.listing = listing
	return im.checkStillPresent()
}

// await waits until the members can query the blocks.
func (im *importRun) await() error {
	if im.DryRun || im.c.Bool("no-wait") {
		return nil
	}
	began := time.Now()
	return im.std.wait(im.c.Context, im.c.Duration("timeout"), func(ctx context.Context) (progress, error) {
		select {
		case <-time.After(min(time.Since(began)/10, maxImportPause)):
		case <-ctx.Done():
		}
		var p admin.ImportProgress
		if err := im.cl.do(ctx, getRequest(fmt.Sprintf("%s?listed_ms=%d", im.path(), im.listing.ListedMs)), &p); err != nil || p.Waiting != "" {
			return progress{text: "waiting: " + p.Waiting}, err
		}
		im.warn(p.Warnings...)
		im.Queryable = len(p.Warnings) == 0
		return progress{done: true}, nil
	}, func(last string) *failure {
		return &failure{Text: im.prefix + "the blocks are in the bucket, but cannot be queried yet: " + strings.TrimPrefix(last, "waiting: "), Next: "repeat the command to wait longer"}
	})
}

func (im *importRun) print() error {
	im.reportDeletions()
	if wantsJSON(im.c) {
		return im.std.json(im)
	}
	im.printText()
	return nil
}

func (im *importRun) printText() {
	if im.DryRun {
		im.std.printf("dry run, nothing was changed; the command would have ")
	}
	im.std.printf("imported %d samples into tenant %s (blocks: %d new, %d already imported, %d skipped)\n", im.Samples, im.Tenant, im.Imported, im.Present, len(im.Skipped))
	if im.LeftOut > 0 {
		reason := "to keep one server of the pair for each series and time"
		if im.isLines {
			reason = "for whose times the tenant has samples"
		}
		im.std.printf("left out %d samples, %s; if you undo an earlier import, repeat this one\n", im.LeftOut, reason)
	}
	if im.Corrected > 0 {
		im.std.printf("corrected %d values after their eleventh digit, where VictoriaMetrics' rounding would look like a counter reset\n", im.Corrected)
	}
	im.printUndo()
	if im.Queryable && (im.Imported+im.Present > 0 || im.LeftOut > 0) {
		im.std.printf("the samples can be queried\n")
	}
}
