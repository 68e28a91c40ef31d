package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/layout"
)

// historyBed is a cluster with a bucket in a directory and the tenant a. It lists the bucket every listingInterval.
type historyBed struct {
	*bed
	bucket string
	faults apitest.BucketFaults
}

const listingInterval = time.Minute

func bucketConfig(dir string) []byte {
	return fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir)
}

func withHistory(t *testing.T, nodes int, story func(t *testing.T, b *historyBed)) {
	inBubble(t, func(t *testing.T) {
		b := &historyBed{bucket: t.TempDir()}
		b.bed = slottedBed(t, nodes, min(nodes, 3), fewSlots, b.configure)
		b.cli(0, "tenant", "create", "a", "--out-of-order-window", "1d")
		story(t, b)
	})
}

func (b *historyBed) configure(c *server.Config) {
	c.Bucket = bucketConfig(b.bucket)
	c.WrapBucket = b.faults.Wrap
	c.Purge.CountInterval = listingInterval
	c.Purge.DeleteDelay = 10 * time.Minute
	c.Timing.Report = time.Second
	c.Timing.Round = time.Second
}

// spare configures a node that has the same bucket, and returns its index.
func (b *historyBed) spare() int {
	b.add(b.configure)
	return len(b.nodes) - 1
}

// blocksWith returns the directories of the blocks that have a file.
func (b *historyBed) blocksWith(file string) (dirs []string) {
	synctest.Wait()
	found, _ := filepath.Glob(filepath.Join(b.bucket, "0*", file))
	for _, path := range found {
		dirs = append(dirs, filepath.Dir(path))
	}
	return dirs
}

func (b *historyBed) marks() int { return len(b.blocksWith("deletion-mark.json")) }

// newBlock returns the directory of the block that f adds to the bucket.
func (b *historyBed) newBlock(f func()) string {
	b.t.Helper()
	before := b.blocksWith("meta.json")
	f()
	added := slices.DeleteFunc(b.blocksWith("meta.json"), func(dir string) bool { return slices.Contains(before, dir) })
	require.Len(b.t, added, 1)
	return added[0]
}

// importOld imports 2,000 samples of the metric old.
func (b *historyBed) importOld(age time.Duration) string {
	return b.newBlock(func() {
		b.cli(0, "bucket", "import", "-t", "a", blockToImport(b.t, b.t.TempDir(), 2, age, layout.Thanos{}))
	})
}

// upload writes and uploads 50 samples of the metric old.
func (b *historyBed) upload(age time.Duration) string {
	return b.newBlock(func() {
		b.write(0, "a", batch("old", 50, time.Now().Add(-age).UnixMilli())...)
		time.Sleep(time.Second)
		b.cutAndShip("a")
	})
}

// awaitListing waits until all nodes have a catalogue that began after the call.
func (b *historyBed) awaitListing() { time.Sleep(listingInterval + 90*time.Second) }

// await lets up to half an hour pass, in which deletion marks age by the bucket's clock too.
func (b *historyBed) await(what string, done func() bool) {
	b.t.Helper()
	for began := time.Now(); !done(); time.Sleep(20 * time.Second) {
		if time.Since(began) > 30*time.Minute {
			b.t.Fatalf("timed out waiting until %s: %s", what, b.alarms(slices.IndexFunc(b.nodes, func(r *running) bool { return r.node != nil })))
		}
		ageDeletionMarks(b.bucket)
	}
}

// result describes node i's result for all samples of the metric old, such as "50 complete" or "status 503".
func (b *historyBed) result(i int) string {
	b.t.Helper()
	form := url.Values{"query": {"sum(count_over_time(old[2y])) or vector(0)"}}
	a, err := fleet.Ask(b.t.Context(), b.client, http.MethodGet, "http://"+b.nodes[i].cfg.Write+"/api/v1/query?"+form.Encode(), map[string]string{"THANOS-TENANT": "a"}, nil)
	require.NoError(b.t, err)
	if a.Status != http.StatusOK {
		return fmt.Sprint("status ", a.Status)
	}
	samples := matchIn(b.t, string(a.Body), `,"(\d+)"\]`)
	if a.Header.Get("Muster-Complete") == "true" {
		return samples + " complete"
	}
	require.Contains(b.t, string(a.Body), `"warnings"`)
	return samples + " with a warning"
}

func (b *bed) alarms(i int) string {
	b.t.Helper()
	out, msg, _ := b.try(i, "cluster", "status", "-o", "json")
	var status clusterstatus.Status
	require.NoError(b.t, json.Unmarshal([]byte(out), &status), msg)
	return strings.Join(slices.Concat(status.Problems, status.Warnings), "\n")
}

// liveSamples returns the number of samples in the blocks without a mark.
func (b *historyBed) liveSamples() (samples int) {
	synctest.Wait()
	marked := markedBlocks(b.t, b.bucket)
	for _, m := range bucketMetas(b.t, b.bucket) {
		if !marked[m.ULID.String()] {
			samples += int(m.Stats.NumSamples)
		}
	}
	return samples
}

func (b *historyBed) backup() string {
	file := filepath.Join(b.t.TempDir(), "b.snapshot")
	b.cli(0, "snapshot", "save", file)
	return file
}

// restore starts a new cluster from a backup, and returns its node.
func (b *historyBed) restore(backup string) int {
	i := b.spare()
	b.start(i)
	b.cli(i, "cluster", "init", "--from-snapshot", backup)
	return i
}
