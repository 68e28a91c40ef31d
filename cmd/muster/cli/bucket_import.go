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
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func bucketCommand(std stdio) *cli.Command {
	return &cli.Command{Name: "bucket", Usage: "add blocks to the bucket, and erase deleted series from it", Subcommands: []*cli.Command{{
		Name:  "import",
		Usage: "import blocks of Prometheus or Thanos into a tenant, and wait until they can be queried",
		Description: "DIR is a directory of blocks, or one block, on this machine. It is not modified. All blocks are\n" +
			"verified first, and each is then rewritten in TMPDIR and uploaded through the node. Repeating\n" +
			"the command imports only the blocks that are missing.",
		ArgsUsage: "DIR",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "tenant that receives the samples"},
			&cli.StringSliceFlag{Name: "label", Usage: "add NAME=VALUE to series without that label, like external_labels; NAME= omits a block's external label"},
			&cli.StringFlag{Name: "source-tenant", Usage: "import only the blocks whose external tenant label has this value"},
			dryRunFlag(),
			&cli.BoolFlag{Name: "no-wait", Usage: "return once the blocks are in the bucket"},
			&cli.DurationFlag{Name: "timeout", Usage: "how long to wait for the Store Gateways", DefaultText: "no limit"},
		},
		Action: func(c *cli.Context) error {
			return (&importRun{c: c, std: std, Tenant: c.String("tenant"), DryRun: c.Bool("dry-run")}).run(c.Args().First())
		},
	}, bucketEraseCommand(std)}}
}

// importRun is one import. Its exported fields are the JSON output.
type importRun struct {
	c   *cli.Context
	std stdio
	cl  *client

	Tenant   string `json:"tenant"`
	DryRun   bool   `json:"dry_run"`
	Imported int    `json:"imported_blocks"`
	Samples  uint64 `json:"imported_samples"`
	Present  int    `json:"present_blocks"`
	// Skipped maps block IDs to reasons.
	Skipped   map[string]string `json:"skipped"`
	Queryable bool              `json:"queryable"`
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
	if im.cl, err = newClient(im.c); err != nil {
		return err
	}
	defer im.cl.http.CloseIdleConnections()
	var listing admin.ImportListing
	if err := im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path(), dryRun: true}, &listing); err != nil {
		return err
	}
	blocks, err := ship.FindImports(dir, listing.Target, added)
	if err != nil {
		return err
	}
	if blocks, err = im.choose(dir, blocks, listing); err != nil {
		return err
	}
	if err := im.verify(blocks); err != nil {
		return err
	}
	final, err := listing.Deletions.Final()
	if err != nil {
		return err
	}
	for i, b := range blocks {
		b.Deleted, b.Present = final, listing.Present
		if err := im.upload(b, fmt.Sprintf("%d/%d", i+1, len(blocks))); err != nil {
			f := &failure{Code: exitFailed, Text: err.Error(), cause: err}
			errors.As(err, &f)
			f.Text, f.Next = fmt.Sprintf("import block %s: %s", b.Dir, f.Text), cmp.Or(f.Next, "repeat the command to import the remaining blocks")
			return f
		}
	}
	if !im.DryRun {
		if err := im.finish(listing.Target); err != nil {
			return err
		}
	}
	return im.print()
}

// importLabels parses --label. A value may be quoted, as in Thanos' flags.
func importLabels(c *cli.Context) (map[string]string, error) {
	added := map[string]string{}
	for _, pair := range c.StringSlice("label") {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || !model.UTF8Validation.IsValidLabelName(name) || strings.HasPrefix(name, model.ReservedLabelPrefix) || !model.LabelValue(value).IsValid() {
			return nil, usageError(fmt.Errorf("--label %q: want NAME=VALUE, with a name that does not start with __", pair))
		}
		if _, repeated := added[name]; repeated {
			warnOfRepeatedKey(c, name)
		}
		added[name] = strings.Trim(value, `"`)
	}
	return added, nil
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

// choose returns the blocks that the tenant lacks.
func (im *importRun) choose(dir string, all []ship.ImportBlock, listing admin.ImportListing) (chosen []ship.ImportBlock, _ error) {
	im.Skipped = map[string]string{}
	tenants := map[string]bool{}
	for _, b := range all {
		tenant := b.Thanos.Labels[listing.Target.Labels.Tenant]
		switch {
		case im.c.IsSet("source-tenant") && tenant != im.c.String("source-tenant"):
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
		default:
			chosen = append(chosen, b)
		}
		tenants[tenant] = true
	}
	if wal, _ := os.ReadDir(filepath.Join(dir, "wal")); len(wal) > 0 {
		warn(im.c, "samples that are only in "+filepath.Join(dir, "wal")+", usually the last two to three hours, are not imported; a Prometheus snapshot includes them")
	}
	switch {
	case len(tenants) > 1:
		return nil, &failure{Code: exitUsage, Text: fmt.Sprintf("%s has blocks of several tenants: %q", dir, sortedKeys(tenants)), Next: "select one with --source-tenant"}
	case len(all) == 0:
		return nil, &failure{Code: exitFailed, Text: dir + " has no blocks", Next: "pass the directory that contains the blocks, such as Prometheus' data directory or one tenant's directory of Thanos Receive"}
	case len(chosen)+im.Present == 0:
		return nil, &failure{Code: exitFailed, Text: "all blocks in " + dir + " were skipped", Next: "check --source-tenant, the tenant's bucket_retention and the blocks' deletion marks"}
	}
	return chosen, nil
}

// verify checks all checksums, and names every damaged block.
func (im *importRun) verify(blocks []ship.ImportBlock) error {
	var damaged []string
	for i, b := range blocks {
		im.notef("verifying %d/%d %s\n", i+1, len(blocks), b.ULID)
		if _, err := blockdir.Check(im.c.Context, b.Dir, b.ULID); errors.Is(err, blockdir.ErrDamaged) {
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
		time.UnixMilli(b.MinTime).UTC().Format(time.RFC3339), time.UnixMilli(b.MaxTime).UTC().Format(time.RFC3339), b.Stats.NumSeries, added)
	samples, err := b.Send(im.c.Context, func(stream io.Reader) error {
		if im.DryRun {
			return nil
		}
		return im.cl.do(im.c.Context, request{method: http.MethodPost, path: im.path() + "/blocks", stream: stream, streamType: "application/octet-stream"}, nil)
	})
	im.Samples += samples
	if samples > 0 {
		im.Imported++
	} else if err == nil {
		im.skip(b, "it is empty, or all its samples are deleted")
	}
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
	case im.c.Bool("no-wait"):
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
	if wantsJSON(im.c) {
		return im.std.json(im)
	}
	if im.DryRun {
		im.std.printf("dry run, nothing was changed; the command would have ")
	}
	im.std.printf("imported %d samples into tenant %s (blocks: %d new, %d already imported, %d skipped)\n", im.Samples, im.Tenant, im.Imported, im.Present, len(im.Skipped))
	if im.Queryable {
		im.std.printf("the samples can be queried\n")
	}
	return nil
}
