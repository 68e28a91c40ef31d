package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/rewrite"
)

func bucketEraseCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "erase",
		Usage: "rewrite the blocks in the bucket that have deleted series",
		Description: "With history: manage, the nodes do this themselves, except for oversized blocks. Blocks are rewritten\n" +
			"on this machine, and the originals are marked for deletion. Repeat the command after the originals\n" +
			"are deleted: a deletion is erased once a run finds none of its data. Compaction may keep running.\n" +
			"Exits with 3 if a block cannot be rewritten.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "tenant", Aliases: []string{"t"}, Usage: "search only this tenant's blocks, even if its deletions are erased", DefaultText: "all tenants with unerased deletions"},
			&cli.StringFlag{Name: "objstore.config", Usage: "object storage configuration, in Thanos' YAML format"},
			&cli.StringFlag{Name: "objstore.config-file", Usage: "file containing --objstore.config"},
			&cli.StringFlag{Name: "scratch-dir", Usage: "directory with room for two copies of the largest block", DefaultText: "TMPDIR"},
			dryRunFlag(),
		},
		Action: func(c *cli.Context) error {
			return (&eraseRun{c: c, std: std, DryRun: c.Bool("dry-run"), Tenants: []erasedTenant{}}).run()
		},
	}
}

// eraseRun is one run of `muster bucket erase`. Its exported fields are the JSON output.
type eraseRun struct {
	c   *cli.Context
	std stdio
	cl  *client

	DryRun  bool           `json:"dry_run"`
	Tenants []erasedTenant `json:"tenants"`
}

type erasedTenant struct {
	Tenant string `json:"tenant"`
	rewrite.Erased
	Deletions []erasedDeletion `json:"deletions"`
}

type erasedDeletion struct {
	ID     uint64   `json:"id"`
	Erased bool     `json:"erased"`
	Next   []string `json:"next,omitempty"`
}

func (e *eraseRun) run() error {
	conf, source, err := textOrFile(e.c, "objstore.config")
	if err != nil || len(conf) == 0 {
		return usageError(cmp.Or(err, errors.New("muster bucket erase needs --objstore.config-file")))
	}
	if e.cl, err = newClient(e.c); err != nil {
		return err
	}
	defer e.cl.http.CloseIdleConnections()
	all, err := e.list(e.c.Context, e.c.String("tenant"))
	if err != nil {
		return err
	}
	bkt, err := bucket.Open(conf, nil, nil)
	if err != nil {
		return usageError(fmt.Errorf("%s: %w", source, usertext.ExplainConfig(conf, err)))
	}
	defer bkt.Close()
	scratch, err := openScratch(cmp.Or(e.c.String("scratch-dir"), os.TempDir()))
	if err != nil {
		return usageError(fmt.Errorf("--scratch-dir: %w", err))
	}
	defer scratch.Close()
	defer os.RemoveAll(scratch.Name())
	rewriter := rewrite.Rewriter{Bucket: bucket.NewTimed(bkt, func(context.Context, error) {}), Dir: scratch.Name(), Confirm: e.confirm, Notef: e.notef}
	eraser := &rewrite.Eraser{Rewriter: rewriter, DryRun: e.DryRun}
	var failed error // one tenant must not block the others
	for _, of := range all.Tenants {
		if err := e.erase(eraser, of, all.Revision); err != nil {
			f := &failure{Code: exitFailed, Text: err.Error(), cause: err}
			errors.As(err, &f)
			f.Text, f.Next = fmt.Sprintf("erase series of tenant %s: %s", of.Target.Tenant, f.Text), cmp.Or(f.Next, "repeat the command to continue")
			if failed != nil {
				warn(e.c, failed.Error())
			}
			failed = f
		}
	}
	if failed != nil && (wantsJSON(e.c) || len(e.Tenants) == 0) {
		return failed
	}
	return cmp.Or(failed, e.print())
}

// openScratch creates and locks a directory. It first removes the directories of killed runs, which hold
// deleted data.
func openScratch(parent string) (*os.File, error) {
	const prefix = "muster-erase-"
	lock := func(name string) (*os.File, error) {
		dir, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
			return nil, errors.Join(err, dir.Close())
		}
		return dir, nil
	}
	entries, _ := os.ReadDir(parent) // MkdirTemp reports the error
	for _, entry := range entries {
		if number, ok := strings.CutPrefix(entry.Name(), prefix); ok && entry.IsDir() && strings.Trim(number, "0123456789") == "" {
			if dir, err := lock(filepath.Join(parent, entry.Name())); err == nil {
				_ = errors.Join(os.RemoveAll(dir.Name()), dir.Close()) // it may belong to another user
			}
		}
	}
	name, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return nil, err
	}
	return lock(name)
}

func (e *eraseRun) notef(format string, args ...any) {
	if !wantsJSON(e.c) { // stderr then has only a JSON error
		e.std.notef(format, args...)
	}
}

func (e *eraseRun) list(ctx context.Context, tenant string) (all admin.Erasures, _ error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	r := getRequest("/api/v1/erasures")
	if tenant != "" {
		r.query = url.Values{"tenant": {tenant}}
	}
	err := e.cl.do(ctx, r, &all)
	return all, err
}

// confirm implements rewrite.Rewriter.Confirm. The IDs of deletions also identify the tenant's incarnation.
func (e *eraseRun) confirm(ctx context.Context, of rewrite.Erasure) error {
	now, err := e.list(ctx, of.Target.Tenant)
	if err == nil && (len(now.Tenants) == 0 || slices.ContainsFunc(of.Deletions, func(was layout.Deletion) bool {
		return was.Final != 0 && !slices.ContainsFunc(now.Tenants[0].Deletions, func(d layout.Deletion) bool { return d.ID == was.ID && d.Final != 0 })
	})) {
		return &failure{Code: exitConflict, Text: "the tenant was replaced, or a deletion was forgotten or has been followed by the next step of series_retention"}
	}
	return err
}

func (e *eraseRun) erase(eraser *rewrite.Eraser, of rewrite.Erasure, revision uint64) error {
	e.notef("listing the blocks of tenant %s\n", of.Target.Tenant)
	got, err := eraser.Erase(e.c.Context, of)
	if err != nil {
		return err
	}
	out, report := erasedTenant{Tenant: of.Target.Tenant, Erased: got}, admin.ErasureReport{Revision: revision}
	for _, d := range of.Deletions {
		out.Deletions = append(out.Deletions, erasedDeletion{d.ID, got.Proves(d), stepsToErase(d, got.Left)})
		if got.Proves(d) && d.BucketErasedMs == 0 {
			report.Erased = append(report.Erased, d.ID)
		}
	}
	if !e.DryRun && got.Marked+got.Rewritten+len(report.Erased) > 0 {
		if err := e.cl.do(e.c.Context, request{method: http.MethodPost, path: "/api/v1/erasures/" + url.PathEscape(out.Tenant), body: report}, nil); err != nil {
			return err
		}
	}
	e.Tenants = append(e.Tenants, out)
	return nil
}

// eraseAdvice holds the next step for each obstacle.
var eraseAdvice = map[rewrite.Obstacle]string{
	rewrite.BlockMarked:      "repeat the command once they are deleted, by default after 48 hours",
	rewrite.BlockIncomplete:  "repeat the command once they are uploaded, or deleted after 48 hours",
	rewrite.BlockAffected:    "the next run without --dry-run rewrites them",
	rewrite.BlockDownsampled: "if their raw blocks still exist, mark them for deletion with `thanos tools bucket mark`, and the Compactor downsamples again; otherwise they have the only copy of other series",
	rewrite.BlockForeign:     "this cluster did not upload all their samples; if they belong to this tenant, pass copies to `muster bucket import`, and then mark them for deletion, or delete them if no Thanos Compactor runs",
	rewrite.BlockDamaged:     "restore their files or the access to them, and delete only those that are corrupt and have no backup",
	rewrite.BlockAmbiguous:   "they do not record whether a label was written with the prefix exported_; delete the series under both names",
}

// stepsToErase describes why a deletion is not erased.
func stepsToErase(d layout.Deletion, left []rewrite.LeftBlock) (steps []string) {
	if d.Final == 0 {
		return []string{"it can still be undone: repeat the command once it is final"}
	}
	if d.NodesErasedMs == 0 {
		steps = append(steps, "the nodes have not erased it yet: see `muster series deletions`, and repeat the command afterwards")
	}
	var overdue []string
	blocks := map[string][]string{}
	for _, b := range left {
		if slices.Contains(b.Deletions, d.ID) {
			blocks[string(b.Reason)] = append(blocks[string(b.Reason)], b.ID.String())
			if b.Overdue {
				overdue = append(overdue, b.ID.String())
			}
		}
	}
	for _, reason := range sortedKeys(blocks) {
		steps = append(steps, fmt.Sprintf("%s blocks (%s): %s", reason, state.ShortList(blocks[reason]), eraseAdvice[rewrite.Obstacle(reason)]))
	}
	if len(overdue) > 0 {
		steps = append(steps, fmt.Sprintf("overdue blocks (%s): neither a node nor a Thanos Compactor has deleted them in three days; check the Compactor's --delete-delay and `muster cluster status`, or restore a lost meta.json; they may have the only copy of other series", state.ShortList(overdue)))
	}
	return steps
}

func (e *eraseRun) print() (exit error) {
	for _, t := range e.Tenants {
		if slices.ContainsFunc(t.Left, func(b rewrite.LeftBlock) bool { return b.Reason.NeedsOperator() }) {
			exit = exitError{exitUnhealthy}
		}
	}
	if wantsJSON(e.c) {
		return cmp.Or(e.std.json(e), exit)
	}
	erased := "is erased"
	if e.DryRun {
		erased = "would be recorded as erased"
		e.std.printf("dry run, nothing was changed\n")
	}
	if len(e.Tenants) == 0 {
		e.std.printf("no deletions to erase\n")
	}
	for _, t := range e.Tenants {
		e.std.printf("tenant %s (blocks: %d rewritten, %d marked for deletion)\n", t.Tenant, t.Rewritten, t.Marked)
		if t.LeftAlone > 0 {
			e.std.printf("  left alone: %d foreign or downsampled blocks, which may keep expired series\n", t.LeftAlone)
		}
		for _, d := range t.Deletions {
			if d.Erased {
				e.std.printf("  deletion %d %s\n", d.ID, erased)
			} else {
				e.std.printf("  deletion %d is not erased yet\n", d.ID)
			}
			for _, step := range d.Next {
				e.std.printf("    %s\n", step)
			}
		}
	}
	return exit
}
