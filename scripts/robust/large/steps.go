package large

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	backlogScrapes = 4
	outageScrapes  = 2
	// importLabel distinguishes the imported series from the written series.
	importLabel = "imported"
	// notImported hides the imported block, which is within the lookback of queries if blocks are short.
	notImported = importLabel + `=""`
)

// sendFirstScrapes creates the series, and fills the current block's range so that the first block is large.
func (r *run) sendFirstScrapes(ctx context.Context) error {
	now := time.Now().UnixMilli()
	r.began = time.UnixMilli(now - now%r.cfg.Block.Milliseconds())
	for round := 0; round < scrapesPerBlock && r.scrapeTime(round) <= time.Now().UnixMilli(); round++ {
		r.load.Closed(ctx, r.load.Rounds(round, round+1, r.scrapeTime))
	}
	return ctx.Err()
}

// scrapeTime returns the timestamp of a scrape in the first block. Like the timestamps of the running
// sender, it has none of load.LateBits.
func (r *run) scrapeTime(round int) int64 {
	return (r.began.Add(time.Duration(round)*r.scrapeInterval()).UnixMilli() + load.LateBits) &^ load.LateBits
}

// sum is like Node.Sum, but retries once: a busy machine can time out while it first sorts the series.
func (r *run) sum(ctx context.Context, n *fleet.Node, expr string, at time.Time) (int64, error) {
	got, err := n.Sum(ctx, tenant, expr, at)
	if err != nil && strings.Contains(err.Error(), ": 503 ") {
		r.Say("retrying once: %v", err)
		return n.Sum(ctx, tenant, expr, at)
	}
	return got, err
}

// queryAllSeries asks for the largest metrics, as an operator does during an incident.
func (r *run) queryAllSeries(ctx context.Context) error {
	const expr = `topk(3, count by (__name__) ({__name__=~".+", ` + notImported + `}))`
	got, err := r.sum(ctx, r.Fleet.Nodes[0], expr, time.Now())
	if err != nil {
		return err
	}
	want := int64(3 * r.cfg.Series / load.Names)
	r.Require(got == want, "the three largest metrics have %d of %d series", got, want)
	return nil
}

func (r *run) awaitHeadCompaction(ctx context.Context) error {
	for _, n := range r.Fleet.Nodes {
		if _, err := r.awaitLargeBlock(ctx, n.Name, filepath.Join(n.Dir, "tenants")); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) awaitUpload(ctx context.Context) (err error) {
	r.uploaded, err = r.awaitLargeBlock(ctx, "the bucket", r.bucketDir())
	if err != nil {
		return err
	}
	r.Require(r.uploaded.chunkFiles == 1, "chunk files of the uploaded block: %d, at most 1", r.uploaded.chunkFiles)
	return nil
}

var errNoUpload = errors.New("the step needs an uploaded block")

// importBlock imports the uploaded block with an additional label.
func (r *run) importBlock(ctx context.Context) error {
	if r.uploaded.dir == "" {
		return errNoUpload
	}
	_, err := r.Fleet.Nodes[0].CLI(ctx, "bucket", "import", "--tenant", tenant, "--label", importLabel+"=yes", "--no-wait", r.uploaded.dir)
	if err != nil {
		return err
	}
	return r.checkImport(ctx, erasedMetric)
}

func (r *run) killNode(ctx context.Context) error {
	n := r.Fleet.Nodes[1]
	n.Kill()
	if err := fleet.Rest(ctx, outageScrapes*r.scrapeInterval()); err != nil {
		return err
	}
	if err := n.Start(ctx); err != nil {
		return err
	}
	return r.awaitRepair(ctx, n)
}

// sendBacklog sends late samples of all series, for a time that the nodes' blocks cover.
func (r *run) sendBacklog(ctx context.Context) error {
	r.load.Closed(ctx, r.load.Rounds(0, backlogScrapes, func(round int) int64 { return r.scrapeTime(round) + 1 }))
	return r.awaitRepair(ctx, r.Fleet.Nodes...)
}

func (r *run) replaceDisk(ctx context.Context) error {
	n := r.Fleet.Nodes[2]
	n.Kill()
	if err := os.RemoveAll(n.Dir); err != nil {
		return err
	}
	if err := n.Start(ctx); err != nil {
		return err
	}
	if err := n.Join(ctx, r.Fleet.Nodes[0], "--replace"); err != nil {
		return err
	}
	return r.awaitRepair(ctx, n)
}

// awaitRepair waits until the cluster tolerates a failure, and the nodes have the samples that were
// acknowledged before they became ready. It reads one metric, which is a part of every request.
func (r *run) awaitRepair(ctx context.Context, nodes ...*fleet.Node) error {
	for _, n := range nodes {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	want := r.expect()
	for _, n := range nodes {
		err := r.await(ctx, func() error {
			st, err := n.Status(ctx)
			if err != nil {
				return err
			}
			if st.Tolerance < 1 {
				return fmt.Errorf("the cluster tolerates no failure: %q", st.Problems)
			}
			return want.check(n.Name, keptMetric, replicaChunks(ctx, n, keptMetric))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// restartAll stops all nodes before it starts any.
func (r *run) restartAll(ctx context.Context) error {
	var stopping sync.WaitGroup
	for _, n := range r.Fleet.Nodes {
		stopping.Go(n.Stop)
	}
	stopping.Wait()
	for _, n := range r.Fleet.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	for _, n := range r.Fleet.Nodes {
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// countReplicas compares every sample on every node. It does not wait for repairs, and reads the
// metrics that were deleted first, so that a repair is unlikely to hide a loss during the restart.
func (r *run) countReplicas(ctx context.Context) error {
	want := r.expect()
	counts := make([]count, len(r.Fleet.Nodes))
	for metric := range load.Names {
		var reads errgroup.Group
		for i, n := range r.Fleet.Nodes {
			reads.Go(func() error { return want.compare(metric, replicaChunks(ctx, n, metric), &counts[i]) })
		}
		if err := reads.Wait(); err != nil {
			return err
		}
	}
	for i, c := range counts {
		r.Require(c.complete() && c.unacknowledged == 0, "%s has %v", r.Fleet.Nodes[i].Name, c)
	}
	return nil
}
