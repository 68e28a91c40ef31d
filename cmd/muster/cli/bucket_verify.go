package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/verify"
)

func bucketVerifyCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "verify",
		Usage: "read every block's checksums, without a server",
		Description: "Changes nothing, and skips marked blocks and unfinished uploads. Exits with 3 for a damaged,\n" +
			"incomplete, unreadable or missing block, even after accept-loss, and without a catalogue.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "verify only this tenant's blocks", DefaultText: "all blocks"},
			&cli.StringFlag{Name: "objstore.config", Usage: "object storage configuration, in Thanos' YAML format"},
			&cli.StringFlag{Name: "objstore.config-file", Usage: "file containing --objstore.config"},
			&cli.StringFlag{Name: "scratch-dir", Usage: "directory with room for the largest block", DefaultText: "TMPDIR"},
		},
		Action: func(c *cli.Context) error { return verifyBucket(c, std) },
	}
}

// verifiedBucket is the result of bucket verify.
type verifiedBucket struct {
	Passed bool   `json:"passed"`
	Tenant string `json:"tenant,omitempty"`
	verify.Report
}

func verifyBucket(c *cli.Context, std stdio) error {
	conf, source, err := textOrFile(c, "objstore.config")
	if err != nil || len(conf) == 0 {
		return usageError(cmp.Or(err, errors.New("muster bucket verify needs --objstore.config-file")))
	}
	if c.IsSet("tenant") && c.String("tenant") == "" {
		return usageError(errors.New("--tenant is empty: name a tenant, or omit the flag to verify all blocks"))
	}
	opened, err := bucket.Open(conf, nil, nil)
	if err != nil {
		return usageError(fmt.Errorf("%s: %w", source, usertext.ExplainConfig(conf, err)))
	}
	defer opened.Close()
	timed := bucket.NewTimed(opened, func(context.Context, error) {})
	parent := cmp.Or(c.String("scratch-dir"), os.TempDir())
	if timed.Directory != "" && isWithin(parent, timed.Directory) {
		return usageError(fmt.Errorf("--scratch-dir: %s is within the bucket", parent))
	}
	scratch, err := openScratch(parent)
	if err != nil {
		return usageError(fmt.Errorf("--scratch-dir: %w", err))
	}
	defer scratch.Close()
	defer os.RemoveAll(scratch.Name())

	cfg := verify.Config{Bucket: timed, Dir: scratch.Name(), Tenant: c.String("tenant"), Labels: catalogue.Labels{Tenant: state.DefaultSettings().GetTenantLabel()}}
	if !wantsJSON(c) { // stderr then has only a JSON error
		cfg.Progress = func(position, total int, r verify.Result) {
			std.notef("%s %s (%d of the bucket's %d)\n", r.ID, r.State, position, total)
		}
	}
	found, err := verify.Run(c.Context, cfg)
	if err != nil {
		return unfinishedVerification(cmp.Or(c.Context.Err(), err), found)
	}
	if found.Blocks+len(found.Faults) == 0 {
		return nothingToVerify(cfg.Tenant, timed.Directory, found)
	}
	out := verifiedBucket{Passed: len(found.Faults) == 0 && found.CatalogueMs != 0, Tenant: cfg.Tenant, Report: found}
	if wantsJSON(c) {
		err = std.json(out)
	} else {
		std.verifiedBucket(out)
	}
	if err == nil && !out.Passed {
		return exitError{exitUnhealthy}
	}
	return err
}

func unfinishedVerification(err error, found verify.Report) error {
	if errors.Is(err, context.Canceled) && !errors.Is(err, bucket.ErrTimeout) {
		return err
	}
	f := &failure{Code: exitFailed, Text: "the verification did not finish: " + err.Error(), cause: err}
	f.Next = "check the bucket's configuration and the connection to it, and repeat the command"
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		f.Next = "set --scratch-dir to a directory with room for the largest block"
	}
	for _, b := range found.Faults {
		f.Text += fmt.Sprintf("; block %s is %s", b.ID, b.State)
	}
	return f
}

// nothingToVerify names the directory of a bucket that has one, because a relative path depends on the working directory.
func nothingToVerify(tenant, directory string, found verify.Report) error {
	f := &failure{Code: exitFailed, Text: "the bucket has no block to verify", Next: "check the bucket's name and prefix"}
	if directory != "" {
		path, _ := filepath.Abs(directory) // without a working directory, the listing has failed
		f.Next = "check that " + path + " is the bucket's directory"
	}
	if tenant != "" {
		f.Text += fmt.Sprintf(" for tenant %q", tenant)
	}
	if found.Deleted+found.Uploading > 0 {
		f.Text += "; " + skippedBlocks(found)
	}
	if len(found.OtherTenants) > 0 {
		f.Next = "omit --tenant, or choose among " + display.Visible(state.ShortList(found.OtherTenants), "")
	}
	return f
}

func skippedBlocks(found verify.Report) string {
	return fmt.Sprintf("skipped %s and %s", display.Plural(found.Deleted, "deleted block"), display.Plural(found.Uploading, "unfinished upload"))
}

func (s stdio) verifiedBucket(v verifiedBucket) {
	var rows [][]string
	for _, b := range v.Faults {
		from, to := "-", "-"
		if b.MinTime < b.MaxTime {
			from = state.TimeText(b.MinTime)
			to = state.TimeText(b.MaxTime)
		}
		rows = append(rows, []string{b.ID.String(), dash(display.Visible(b.Tenant, "")), from, to, string(b.State), display.Visible(b.Detail, "")})
	}
	if len(rows) > 0 {
		s.table([]string{"BLOCK", "TENANT", "FROM", "TO", "STATE", "DETAIL"}, rows)
	}
	if v.Deleted+v.Uploading > 0 {
		s.printf("%s\n", skippedBlocks(v.Report))
	}
	if v.CatalogueMs == 0 {
		s.printf("the bucket has no valid catalogue, so missing blocks cannot be detected\n")
	} else {
		s.printf("compared with the catalogue of %s\n", state.TimeText(v.CatalogueMs))
	}
	if v.Passed {
		s.printf("PASSED: read every checksum of %s (%s, %d samples)\n", display.Plural(v.Blocks, "block"), size(v.Bytes), v.Samples)
		return
	}
	if len(v.Faults) == 0 {
		s.notef("next: copy muster/catalogue/ from the original bucket, and repeat the command\n")
		s.printf("FAILED: %s intact, but the copy may be incomplete\n", display.Plural(v.Blocks, "block"))
		return
	}
	s.notef("next: copy these blocks again from the original bucket or from another backup, and repeat the command\n")
	s.printf("FAILED: %d of %s\n", len(v.Faults), display.Plural(v.Blocks+len(v.Faults), "block"))
}
