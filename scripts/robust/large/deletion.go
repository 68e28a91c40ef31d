package large

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Arguments of load.Name. The sender keeps writing all of these metrics.
const (
	undoneMetric = 0
	erasedMetric = 1
	keptMetric   = load.Names - 1
)

// deletion is a record of the admin API.
type deletion struct {
	ID       int
	State    string
	WaitsFor []string `json:"waits_for"`
}

// deleteMetric deletes a metric's samples up to the given time, and checks that queries lack them.
func (r *run) deleteMetric(ctx context.Context, metric int, end time.Time, flags ...string) (deletion, error) {
	var out struct{ Deletion deletion }
	args := []string{"series", "delete", "--tenant", tenant, "--end", strconv.FormatInt(end.UnixMilli(), 10), load.Name(metric)}
	if err := r.Fleet.Nodes[0].CLIJSON(ctx, &out, append(args, flags...)...); err != nil {
		return deletion{}, err
	}
	return out.Deletion, r.checkVisible(ctx, load.Name(metric), end, 0)
}

// checkVisible checks the number of matching series in the first complete query result.
func (r *run) checkVisible(ctx context.Context, selector string, at time.Time, want int) error {
	return r.await(ctx, func() error {
		got, err := r.Fleet.Nodes[1].Sum(ctx, tenant, "count("+selector+")", at)
		if err == nil {
			r.Require(got == int64(want), "a query returns %d series of %s, and should return %d", got, selector, want)
		}
		return err
	})
}

func (r *run) deleteAndUndo(ctx context.Context) error {
	end := time.Now()
	d, err := r.deleteMetric(ctx, undoneMetric, end)
	if err != nil {
		return err
	}
	if err := fleet.Rest(ctx, r.scrapeInterval()); err != nil { // every deleted series is written again
		return err
	}
	if _, err := r.Fleet.Nodes[0].CLI(ctx, "series", "undelete", "--tenant", tenant, strconv.Itoa(d.ID)); err != nil {
		return err
	}
	return r.checkVisible(ctx, load.Name(undoneMetric)+"{"+notImported+"}", end, r.cfg.Series/load.Names)
}

// deleteFinally deletes a metric up to the end of the uploaded block.
func (r *run) deleteFinally(ctx context.Context) error {
	if r.uploaded.dir == "" {
		return errNoUpload
	}
	r.erasedUntil = r.uploaded.meta.MaxTime - 1
	_, err := r.deleteMetric(ctx, erasedMetric, time.UnixMilli(r.erasedUntil), "--now")
	return err
}

// checkDeletionState returns an error unless the only deletion has the given state.
func (r *run) checkDeletionState(ctx context.Context, want string) error {
	var list struct{ Deletions []deletion }
	if _, err := r.Fleet.Nodes[0].AdminGet(ctx, "/api/v1/series-deletions", &list); err != nil {
		return err
	}
	if len(list.Deletions) != 1 || list.Deletions[0].State != want {
		return fmt.Errorf("want one deletion in state %s, have %+v", want, list.Deletions)
	}
	return nil
}

func (r *run) awaitErasureOnNodes(ctx context.Context) error {
	if r.uploaded.dir == "" {
		return errNoUpload
	}
	if err := r.await(ctx, func() error { return r.checkDeletionState(ctx, "erased_on_nodes") }); err != nil {
		return err
	}
	for _, n := range r.Fleet.Nodes {
		if err := r.checkErased(ctx, n.Name, filepath.Join(n.Dir, "tenants")); err != nil {
			return err
		}
	}
	return nil
}

// eraseBucket waits until the nodes have erased the history. It then finishes the erasure with the
// command, and checks that the uploaded and imported blocks keep another metric.
func (r *run) eraseBucket(ctx context.Context) error {
	if r.uploaded.dir == "" {
		return errNoUpload
	}
	keptSeries := r.cfg.Series - r.cfg.Series/load.Names
	if err := r.await(ctx, func() error { return r.checkHistoryBlocks(keptSeries * historyScrapes) }); err != nil {
		return err
	}
	for range 2 { // the second run finds that the originals are gone
		_, err := r.Fleet.Nodes[0].CLI(ctx, "bucket", "erase", "--objstore.config", r.bucketConfig(), "--scratch-dir", r.Dir)
		if err != nil {
			return err
		}
		if err := r.removeMarkedBlocks(ctx, r.repeatErasedImport); err != nil {
			return err
		}
	}
	if err := r.checkErased(ctx, "the bucket", r.bucketDir()); err != nil {
		return err
	}
	if err := r.checkImport(ctx, keptMetric); err != nil {
		return err
	}
	if err := r.await(ctx, func() error { return r.checkUploads(ctx) }); err != nil {
		return err
	}
	return r.checkDeletionState(ctx, "erased")
}

// repeatErasedImport checks that a repeated import of the history fails, and names the deletion of its samples.
func (r *run) repeatErasedImport(ctx context.Context) error {
	err := r.repeatImport(ctx)
	if err == nil {
		return errors.New("a repeated import succeeds, although its samples are deleted")
	}
	if !strings.Contains(err.Error(), "are hidden or erased by deletion") {
		return err
	}
	return nil
}

// removeMarkedBlocks deletes blocks from the bucket without the nodes' delay of 48 hours. The callback first
// makes the nodes list the bucket, so that their queries no longer need these blocks.
func (r *run) removeMarkedBlocks(ctx context.Context, relist func(context.Context) error) error {
	marks, err := filepath.Glob(filepath.Join(r.bucketDir(), "*", deletionMark))
	if err != nil {
		return err
	}
	if err := relist(ctx); err != nil {
		return err
	}
	for _, mark := range marks {
		if err := os.RemoveAll(filepath.Dir(mark)); err != nil {
			return err
		}
	}
	return nil
}

// checkErased searches the blocks under a directory for deleted samples, which the APIs would hide.
func (r *run) checkErased(ctx context.Context, owner, dir string) error {
	return r.await(ctx, func() error { // a node may move a block during the search
		left, err := countSamples(blockChunks(ctx, dir, r.erasedUntil, metricIs(erasedMetric)))
		if err == nil {
			r.Require(left == 0, "the blocks of %s have %d deleted samples", owner, left)
		}
		return err
	})
}
