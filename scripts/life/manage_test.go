package life

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

const (
	// With history: manage, marked blocks stay for realDeleteDelay in runs of at least longRunDays, and otherwise
	// for shortDeleteDelay.
	shortDeleteDelay, realDeleteDelay = 3 * time.Hour, 2 * day
	longRunDays                       = 14
	// windowDelay is the time from a window's end to its compaction.
	windowDelay = 6 * time.Hour
	// maxOverdue is how long a compaction or a deletion may be due in a healthy cluster.
	maxOverdue = time.Hour
)

func (s settings) isManaged() bool { return s.history == state.HistoryManage }

// awaitManaged runs the final checks of history: manage, after all faults have ended.
func (c *cluster) awaitManaged() {
	timeout := blockTimeout
	if c.droppable.Load() != 0 { // A job that has failed on a full disk backs off for up to a day.
		timeout += day
	}
	c.await("no compaction is overdue", timeout, c.checkCompacted)
	for _, t := range c.tenants {
		if t.list.label != "" {
			c.awaitSteps(t)
		}
	}
	c.await("all deletions are erased", deletionDelay+2*blockTimeout+c.deleteDelay+timeout, c.checkAllErased)
	for _, t := range c.tenants {
		for _, d := range t.deletions {
			if d.hiddenFrom != never {
				c.checkErased(t, d, d.hiddenFrom)
			}
		}
	}
	c.await("no deletion of a block is overdue", time.Hour, c.checkSwept)
	c.await("the cluster is healthy", time.Hour, c.checkHealthy)
}

// checkCompacted returns an error if a window has several blocks that should have been merged.
func (c *cluster) checkCompacted() error {
	// The simulated Compactor may do all the work until the first window of two days ends, after one day.
	if c.nodeCompactions.Load() == 0 && time.Since(testkit.Epoch) > day+windowDelay+maxOverdue {
		return errors.New("no node has compacted blocks")
	}
	listed, err := c.nodes[0].run.Bucket.Catalogue.Current("")
	if err != nil {
		return err
	}
	return checkWindows(listed.Blocks)
}

// checkWindows returns an error if the merge of some of the blocks is overdue.
func checkWindows(listed []catalogue.Block) error {
	blocks, dueMs := map[string][]ulid.ULID{}, map[string]int64{}
	for _, b := range listed {
		width, closed := closedWindowOf(b)
		if b.Marked || width == 0 {
			continue
		}
		// After a mistaken bucket, compaction keeps repeated uploads apart from the others for catalogue.ReturnMs.
		window := fmt.Sprintf("tenant %s, %v, closed %s, stream %d, imported %v, form %v, also in %q",
			b.Tenant, width, age(closed), b.Stream, b.Imported, b.Form, b.FormerBuckets(time.Now().UnixMilli()))
		due := max(closed.UnixMilli(), b.UploadedMs)
		if b.Compacted && due == b.UploadedMs { // Late blocks are merged once a day.
			due += day.Milliseconds()
		}
		if b.Imported {
			due = max(due, b.LastMs+deletionDelay.Milliseconds())
		}
		blocks[window] = append(blocks[window], b.ID)
		dueMs[window] = max(dueMs[window], due)
	}
	for window, ids := range blocks {
		if due := time.UnixMilli(dueMs[window]); len(ids) > 1 && time.Since(due) > maxOverdue {
			return fmt.Errorf("the blocks %v (%s) have been due since %s", ids, window, age(due))
		}
	}
	return nil
}

// closedWindowOf returns the widest window around a block that may be compacted by now, and since when. The width is
// 0 if there is no such window.
func closedWindowOf(b catalogue.Block) (time.Duration, time.Time) {
	for _, width := range []time.Duration{14 * day, 2 * day, 8 * time.Hour} {
		end := (b.MinTime/width.Milliseconds() + 1) * width.Milliseconds()
		if closed := time.UnixMilli(end).Add(windowDelay); b.MaxTime <= end && closed.Before(time.Now()) {
			return width, closed
		}
	}
	return 0, time.Time{}
}

// checkAllErased returns an error if a deletion of series has not reached its last stage.
func (c *cluster) checkAllErased() error {
	for _, t := range c.tenants {
		for _, d := range layout.DeletionsOf(c.nodes[0].run.Cluster.State().Tenant(t.name)) {
			if d.BucketErasedMs == 0 {
				return fmt.Errorf("tenant %s has the deletion %+v", t.name, d)
			}
		}
	}
	return nil
}

// checkSwept returns an error if a marked block or an unfinished upload should have been deleted.
func (c *cluster) checkSwept() error {
	synctest.Wait()
	fresh, err := os.Stat(c.t.TempDir()) // shows the real time
	if err != nil {
		return err
	}
	return c.eachGarbageFile(func(path string, modified time.Time) error {
		if d := fresh.ModTime().Sub(modified); d > c.deleteDelay+watchInterval+maxOverdue {
			return fmt.Errorf("%s is %v old", path, d.Round(time.Minute))
		}
		return nil
	})
}

// abandonUpload leaves the remains of a crash during an upload in the bucket, and returns their directory.
func (c *cluster) abandonUpload(t *tenant) string {
	st, id := c.nodes[0].run.Cluster.State(), ulid.MustNewDefault(time.Now())
	uploads := layout.Uploads{Bucket: c.nodes[0].run.Bucket.Catalogue.Bucket, Cluster: st.Cluster().GetId, Store: "crashed"}
	require.NoError(c.t, uploads.Note(c.t.Context(), layout.ImportTargetOf(st, st.Tenant(t.name)).Source(), nil, []ulid.ULID{id}))
	dir := filepath.Join(c.bucket(), id.String())
	require.NoError(c.t, os.MkdirAll(filepath.Join(dir, "chunks"), 0o700))
	require.NoError(c.t, os.WriteFile(filepath.Join(dir, "chunks", "000001"), []byte("chunks"), 0o600))
	return dir
}

// TestThreeNodesManageTheBucket runs without Thanos. The late samples of the first hours belong to a window that is
// compacted after six hours.
func TestThreeNodesManageTheBucket(t *testing.T) {
	s := stretched
	s.history, s.deleteDelay = state.HistoryManage, shortDeleteDelay
	simulate(t, s, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", maxLateness)
		c.sleep(100 * time.Minute)
		kept.stop() // An idle head is erased hours earlier.
		abandoned := c.abandonUpload(kept)
		x := &chaos{cluster: c, random: rand.New(rand.NewPCG(1, 0))}
		x.eraseSeries()
		c.sleep(time.Until(testkit.Epoch.Add(windowDelay + maxOverdue)))
		c.awaitManaged()
		c.awaitHistory(kept)
		require.Positive(t, c.nodeCompactions.Load())
		require.Positive(t, c.nodeErasures.Load())
		require.NoDirExists(t, abandoned)
	})
}
