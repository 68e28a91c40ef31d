package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/backfill"
	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/ship"
)

func rulesBackfill(std stdio) *cli.Command {
	return &cli.Command{
		Name: "backfill", Usage: "compute recording rules for a past time range, and import the missing results",
		Description: "The rules run on this machine, in the order of their dependencies. Their results are kept in TMPDIR,\n" +
			"and imported into the bucket at the end. `muster bucket undo-import` removes them again.",
		Flags: []cli.Flag{
			rulesTenantFlag(),
			&cli.StringFlag{Name: "start", Usage: "time of the first result; required: " + timeForms},
			&cli.StringFlag{Name: "end", Usage: "time of the last result", DefaultText: "now"},
			&cli.StringSliceFlag{Name: "rule", Usage: "names of the recording rules to compute", DefaultText: "all"},
			dryRunFlag(),
		},
		Action: func(c *cli.Context) error {
			b := &backfillRun{importRun: &importRun{c: c, std: std, Tenant: c.String("tenant"), DryRun: c.Bool("dry-run"), Skipped: map[string]string{}}}
			return b.run()
		},
	}
}

// backfillRun is a backfill, and the import of its results. Its exported fields are the JSON output.
type backfillRun struct {
	*importRun
	Rules []backfill.Outcome `json:"rules"`
}

func (b *backfillRun) run() error {
	o, err := b.prepare()
	if err != nil {
		return err
	}
	defer b.cl.http.CloseIdleConnections()
	scratch, err := openScratch(os.TempDir())
	if err != nil {
		return err
	}
	defer scratch.Close()
	defer os.RemoveAll(scratch.Name())
	o.Dir = scratch.Name()
	if b.Rules, err = backfill.Run(b.c.Context, o); err == nil {
		err = b.recheck(o)
	}
	if err != nil {
		return b.failure(err)
	}
	if b.missing, err = ship.FindImports(o.Dir, b.listing.Target, nil); err != nil {
		return err
	}
	if len(b.missing) > 0 {
		if err := importAll([]*importRun{b.importRun}, nil); err != nil {
			return err
		}
	}
	for _, caveat := range backfill.Caveats(o.Rules, b.Rules) {
		b.warn(caveat)
	}
	return b.print()
}

// prepare checks the flags and the bucket, and reads the rules.
func (b *backfillRun) prepare() (o backfill.Options, _ error) {
	path, err := rulesPath(b.c)
	if err != nil {
		return o, err
	}
	if !b.c.IsSet("start") {
		return o, usageError(errors.New("muster rules backfill needs --start, such as --start now-30d"))
	}
	times, err := importRange(b.c)
	if err != nil {
		return o, err
	}
	if b.cl, err = newClient(b.c); err != nil {
		return o, err
	}
	if err := b.list(); err != nil {
		f := failureOf(err)
		if f.status == http.StatusConflict {
			f.Text = "a backfill needs a bucket for its results: " + f.Text
		}
		return o, f
	}
	o = backfill.Options{Client: b.cl.remote(b.Tenant), StartMs: times[0], EndMs: times[1], NowMs: b.listing.ListedMs, Notef: b.std.progress(b.c)}
	if o.StartMs < 0 || o.StartMs > o.NowMs {
		return o, usageError(errors.New("--start must be between 1970 and now"))
	}
	files, err := b.ruleFiles(path)
	if err != nil {
		return o, err
	}
	if o.Rules, err = backfill.Plan(b.Tenant, files, listOf(b.c, "rule")); err != nil {
		return o, &failure{Code: exitFailed, Text: err.Error(), Next: "see `muster rules list`, and select rules with --rule"}
	}
	o.Expired, err = backfill.ExpiredOf(b.listing.ExpiredMs, b.listing.Expiring, b.listing.Deletions, backfill.MarginMs)
	return o, err
}

func (b *backfillRun) ruleFiles(path string) (files []backfill.File, _ error) {
	all, err := fetch[admin.RuleFiles](b.c, path)
	if err != nil {
		return nil, err
	}
	for _, listed := range all.Files {
		file, err := fetch[admin.RuleFile](b.c, path+"/"+url.PathEscape(listed.Namespace))
		if err != nil {
			return nil, err
		}
		files = append(files, backfill.File{Namespace: file.Namespace, Text: file.Text})
	}
	return files, nil
}

// recheck lists the tenant again, and fails if inputs may have expired while they were read.
func (b *backfillRun) recheck(o backfill.Options) (err error) {
	before := b.listing.Target
	b.listing = admin.ImportListing{}
	if err := b.list(); err != nil {
		return err
	}
	if b.listing.Target.Incarnation != before.Incarnation {
		return errors.New("the tenant was replaced during the backfill")
	}
	if o.Expired, err = backfill.ExpiredOf(b.listing.ExpiredMs, b.listing.Expiring, b.listing.Deletions, 0); err != nil {
		return err
	}
	return o.Recheck(b.c.Context)
}

func (b *backfillRun) failure(err error) error {
	expired, isExpired := errors.AsType[*backfill.ExpiredError](err)
	if isExpired && expired.Step != 0 {
		return b.formerStepFailure(expired.Step)
	}
	f := failureOf(err)
	f.Text = "nothing was imported: " + f.Text
	switch {
	case isExpired:
		start := time.UnixMilli(expired.FirstMs).Add(2 * time.Hour).Truncate(time.Hour) // the limit moves on meanwhile
		f.Code, f.Next = exitConflict, "give a later start, such as --start "+start.UTC().Format(time.RFC3339)+", or select other rules with --rule"
	case errors.As(err, new(*remote.IncompleteError)):
		f.Next = "repeat the command once `muster cluster status` is healthy, or leave these times out with --start and --end"
	default:
		f.Next = cmp.Or(f.Next, "repeat the command")
	}
	return f
}

func (b *backfillRun) print() error {
	b.reportDeletions()
	var rows [][]string
	for _, r := range b.Rules {
		rows = append(rows, []string{r.Rule, fmt.Sprint(r.Filled), fmt.Sprint(r.Present), fmt.Sprint(r.Empty), fmt.Sprint(r.Failed), fmt.Sprint(r.Samples)})
		switch {
		case r.Failed > 0:
			b.warn(fmt.Sprintf("rule %q has failed at %d times, which have no results; the first is %s", r.Rule, r.Failed, r.Error))
		case r.Filled+r.Present+r.Empty == 0:
			b.warn(fmt.Sprintf("rule %q has no evaluation time in the range, because its interval is longer", r.Rule))
		case r.Filled+r.Present == 0:
			b.warn(fmt.Sprintf("rule %q has no result at any time: check its expression and the range", r.Rule))
		}
	}
	if wantsJSON(b.c) {
		return b.std.json(b)
	}
	b.std.table([]string{"RULE", "FILLED TIMES", "PRESENT", "EMPTY", "FAILED", "NEW SAMPLES"}, rows)
	if len(b.missing) == 0 {
		b.std.printf("no result is missing, so nothing was imported\n")
		return nil
	}
	b.printText()
	return nil
}
