//go:build integration

package apitest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/compaction"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
)

// A race is a tenant with five blocks of two hours, and the compactions that start from the same listing. All
// races share one bucket, so that Thanos starts only a few times.
type race struct {
	tenant string
	// jobs holds the range of blocks for each of muster's compactions.
	jobs [][2]int
	// thanos is true if Thanos compacts the first four blocks meanwhile.
	thanos bool
	// crashes is true if the compactions end before their marks.
	crashes bool
	// skew is added to muster's clock, and decides whose outputs have the lower IDs.
	skew time.Duration
}

func allRaces() (all []race) {
	for _, r := range []race{
		{tenant: "equal-jobs", jobs: [][2]int{{0, 4}}, thanos: true},
		{tenant: "overlapping-jobs", jobs: [][2]int{{2, 5}}, thanos: true},
		{tenant: "contained-job", jobs: [][2]int{{0, 3}}, thanos: true}, // both outputs list four sources
		{tenant: "two-muster-outputs", jobs: [][2]int{{0, 4}, {0, 4}}},
		{tenant: "unmarked-inputs", jobs: [][2]int{{0, 4}}, crashes: true},
		{tenant: "unmarked-inputs-of-both", jobs: [][2]int{{0, 4}}, thanos: true, crashes: true},
	} {
		all = append(all, race{r.tenant + "-lower", r.jobs, r.thanos, r.crashes, -time.Hour}, race{r.tenant + "-higher", r.jobs, r.thanos, r.crashes, time.Hour})
	}
	return all
}

type raceBed struct {
	*bed
	inventory *listing.Inventory
}

func newRaceBed(t *testing.T) raceBed {
	b := &bed{T: t, starter: startThanos, bucket: t.TempDir()}
	objects, err := filesystem.NewBucket(b.bucket)
	require.NoError(t, err)
	require.NoError(t, objects.Upload(t.Context(), "muster/identity/b.txt", strings.NewReader("")))
	uploads := &layout.Uploads{Bucket: objects, Store: "s", Cluster: func() string { return "r" }}
	return raceBed{b, &listing.Inventory{Bucket: objects, Uploads: uploads, Header: catalogue.Header{Labels: catalogue.Labels{Tenant: "tenant", Replica: "replica"}}}}
}

// upload writes and records the blocks of a tenant. Their time ranges are wider than their samples.
func (b raceBed) upload(tenant string, firstID int) {
	for i := range int64(5) {
		one := block(firstID+int(i), tenant, 2*i+1)
		one.MinTime, one.MaxTime = 2*i*hour, 2*(i+1)*hour
		b.write(one)
		require.NoError(b, b.inventory.Uploads.Note(b.Context(), layout.Source{Tenant: tenant, Incarnation: 1}, []ulid.ULID{one.ID}, nil))
	}
}

func (b raceBed) list() *catalogue.Catalogue {
	require.NoError(b, errors.Join(b.inventory.List(b.Context()), b.inventory.Count(b.Context())))
	return b.inventory.Catalogue()
}

func (b raceBed) unmark(blocks []catalogue.Block) {
	for _, one := range blocks {
		for _, mark := range []string{deletionMark, "no-compact-mark.json"} {
			require.NoError(b, os.RemoveAll(filepath.Join(b.bucket, one.ID.String(), mark)))
		}
	}
}

func (b raceBed) runMuster(r race, job compaction.Job) {
	c := rewrite.Compactor{Rewriter: rewrite.Rewriter{
		Bucket: b.inventory.Bucket, Dir: b.TempDir(), Notef: func(string, ...any) {},
		Now: func() time.Time { return time.Now().Add(r.skew) }, Confirm: func(context.Context, rewrite.Erasure) error { return nil },
	}}
	of := rewrite.Erasure{Bucket: "b", Target: layout.ImportTarget{Cluster: "r", Tenant: r.tenant, Incarnation: 1, Labels: b.inventory.Header.Labels}}
	if job.Replacement == nil {
		require.NoError(b, c.Compact(b.Context(), of, job.Inputs), r.tenant)
	} else {
		require.NoError(b, c.MarkSuperseded(b.Context(), of, job.Inputs, job.Replacement), r.tenant)
	}
}

func (b raceBed) runThanos(bucket, deleteDelay string) {
	out, err := exec.CommandContext(b.Context(), "thanos", "compact", "--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket),
		"--data-dir", b.TempDir(), "--http-address=127.0.0.1:0", "--compact.enable-vertical-compaction", "--downsampling.disable",
		"--consistency-delay=0s", "--delete-delay", deleteDelay, "--log.level=warn").CombinedOutput()
	require.NoError(b, err, "%s", out)
}

// besideThanos runs Thanos on a copy of the bucket, and adds its blocks and marks after muster's. Neither side
// sees the other's changes.
func (b raceBed) besideThanos(muster func()) {
	other := b.TempDir()
	require.NoError(b, os.CopyFS(other, os.DirFS(b.bucket)))
	b.runThanos(other, "48h")
	muster()
	blocks, err := ListBlocks(other)
	require.NoError(b, err)
	for _, one := range blocks {
		to := filepath.Join(b.bucket, one.ID.String())
		var mark struct{ Details string }
		marked := readJSON(filepath.Join(one.dir, deletionMark), &mark)
		b.Logf("%s %s: %d sources, mark %q", one.External.Get("tenant"), one.ID, len(one.Sources), mark.Details)
		if _, err := os.Stat(to); err != nil {
			require.NoError(b, os.Rename(one.dir, to))
		} else if marked {
			require.NoError(b, os.Rename(filepath.Join(one.dir, deletionMark), filepath.Join(to, deletionMark)))
		}
	}
}

// stage runs the first compactions of the races.
func (b raceBed) stage(races []race) {
	for i, r := range races {
		if r.thanos {
			b.upload(r.tenant, 10*i+1)
		}
	}
	b.besideThanos(func() {
		for i, r := range races {
			if !r.thanos {
				b.upload(r.tenant, 10*i+1)
			}
			inputs := b.list().Of(r.tenant)
			for _, job := range r.jobs {
				b.unmark(inputs)
				b.runMuster(r, compaction.Job{Inputs: inputs[job[0]:job[1]]})
			}
		}
	})
	listed := b.list()
	for _, r := range races {
		outputs := listed.Of(r.tenant)[5:]
		if r.thanos {
			require.Len(b, outputs, 2, r.tenant)
			require.Equal(b, r.skew < 0, catalogue.IsRewriteID(outputs[0].ID), r.tenant)
		}
		if r.crashes {
			b.unmark(listed.Of(r.tenant))
		}
	}
}

func TestThanosCompactorBesideMustersLosesNothing(t *testing.T) {
	testkit.Thanos(t)
	b, races := newRaceBed(t), allRaces()
	later := func() time.Time { return time.Now().Add(72 * time.Hour) }
	b.stage(races)
	for range 2 { // the first round can add two more outputs
		b.besideThanos(func() {
			listed := b.list()
			for _, r := range races {
				// Without MaxBytes, no merge of a wider window saves the samples of wrongly marked blocks.
				planner := compaction.Planner{Tenant: r.tenant, Incarnation: 1, NowMs: later().UnixMilli()}
				for _, job := range planner.Plan(listed) {
					b.runMuster(r, job)
				}
			}
		})
	}
	b.list()
	purger := &listing.Purger{Bucket: b.inventory.Bucket, Uploads: b.inventory.Uploads, Inventory: b.inventory}
	sweeper := listing.Sweeper{Purger: purger, Now: later, IsWanted: func(*catalogue.Block) bool { return true }}
	assert.Empty(t, sweeper.Sweep(t.Context()).Failures)
	b.runThanos(b.bucket, "0s")

	left := b.list()
	b.start(Flags{})
	for _, r := range races {
		assert.Equal(t, []int64{1, 3, 5, 7, 9}, b.hours(read{to: lastHour, series: "tenant=" + r.tenant}), r.tenant)
		assert.LessOrEqual(t, len(left.Of(r.tenant)), 2, r.tenant)
	}
	require.False(t, slices.ContainsFunc(left.Blocks, func(one catalogue.Block) bool { return !one.IsLive() || one.Owner != 1 }))
	require.True(t, slices.ContainsFunc(left.Blocks, func(one catalogue.Block) bool { return catalogue.IsRewriteID(one.ID) }), "the gateway has read an output of muster")
}
