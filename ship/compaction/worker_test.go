package compaction

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// workerBed is the cluster and the bucket of one Worker. Its only job fails, because the blocks have no index.
type workerBed struct {
	*statetest.Cluster
	*objstore.InMemBucket
	*Worker
	denies, sendsPages bool
}

func (b *workerBed) Health() []*clusterpb.Health {
	status := &clusterpb.CatalogueStatus{Compaction: &clusterpb.Compaction{Ready: true}}
	return []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n1", Catalogue: status}}}
}

func (b *workerBed) Delete(ctx context.Context, name string) error {
	if b.denies && !strings.HasPrefix(name, "muster/") {
		return os.ErrPermission
	}
	return b.InMemBucket.Delete(ctx, name)
}

func (b *workerBed) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if b.sendsPages {
		return io.NopCloser(strings.NewReader("<p>Back soon")), nil
	}
	return b.InMemBucket.Get(ctx, name)
}

func (b *workerBed) setHistory(mode string) {
	settings := proto.CloneOf(b.State().Settings())
	settings.History = mode
	b.Apply(&clusterpb.PutSettings{Settings: settings})
}

func newWorkerBed(t *testing.T) *workerBed { return workerBedWith(t, row(2, day)) }

func workerBedWith(t *testing.T, blocks []catalogue.Block) *workerBed {
	b := &workerBed{Cluster: statetest.New(t, time.Now, nil), InMemBucket: objstore.NewInMemBucket()}
	b.setHistory(state.HistoryManage)
	owner := b.PutTenant("a")
	for i := range blocks {
		blocks[i].Owner = owner
		require.NoError(t, b.Upload(t.Context(), blocks[i].ID.String()+"/meta.json", strings.NewReader("{}")))
	}
	ledger, err := ship.OpenLedger(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, ledger.Close()) })
	bucket, log := ship.Monitor(b, "muster/probe/n1"), slog.New(slog.DiscardHandler)
	ship.New(ship.Config{Bucket: bucket, Monitor: bucket, Ledger: ledger}) // lets the bucket identify itself
	require.NoError(t, bucket.Probe(t.Context()))
	cache := &catalogue.Cache{Bucket: bucket, Path: filepath.Join(t.TempDir(), "catalogue"), Cluster: b.State().Cluster().GetId, Now: time.Now, Log: log}
	header := catalogue.Header{Cluster: cache.Cluster(), ListedMs: time.Now().UnixMilli()}
	require.NoError(t, cache.Publish(t.Context(), catalogue.New(header, blocks)))
	b.Worker = New(Config{
		Node: "n1", Dir: t.TempDir(), Cluster: b, Bucket: bucket, Catalogue: cache, Now: time.Now, DeletionTime: time.Now, Log: log,
		Limits:        layout.RewriteLimits{SpareBytes: func() int64 { return 1 << 30 }},
		ConfirmUpload: func(context.Context, layout.Source) error { return nil },
		Replayed:      func() bool { return true },
	})
	return b
}

func TestANodeThatIsNotReadyNeitherCompactsNorDeletes(t *testing.T) {
	for name, change := range map[string]func(*workerBed){
		"ready":           func(*workerBed) { time.Sleep(catalogue.MaxAge) },
		"stale catalogue": func(*workerBed) { time.Sleep(catalogue.MaxAge + time.Second) },
		"history: read":   func(b *workerBed) { b.setHistory(state.HistoryRead) },
		"doubtful time":   func(b *workerBed) { b.cfg.DeletionTime = func() time.Time { return time.Time{} } },
		"denied":          func(b *workerBed) { b.denies = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := newWorkerBed(t)
			change(b)
			require.Equal(t, name == "ready", b.round(t.Context()), name)
			require.Equal(t, name == "ready", b.IsReady(), name)
			require.Equal(t, name == "denied", b.Status().Denied != nil, name)
			_, failing := b.cfg.Bucket.Failing()
			require.NoError(t, failing, name)
		})
	}
}

func TestAFailedJobBacksOffAndIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newWorkerBed(t)
		for _, backoff := range []time.Duration{minBackoff, 2 * minBackoff} {
			require.True(t, b.round(t.Context()), "the window of 14 days")
			require.True(t, b.round(t.Context()), "the window of 2 days")
			time.Sleep(backoff - time.Second)
			require.False(t, b.round(t.Context()))
			if backoff == minBackoff {
				require.Empty(t, b.Status().Failures, "one failure is only a suspicion")
			} else {
				require.Regexp(t, `tenant a: block \w{26}: .*missing \(index\)`, b.Status().Failures[0])
			}
			time.Sleep(time.Second)
		}
	})
}

func TestAFirstFailedReadOfAFormerlyOversizedJobIsASuspicion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newWorkerBed(t)
		tenant := b.plan()[0]
		job := *tenant.next
		tenant.failed[job.Key] = failure{err: layout.ErrTooLarge, backoff: 16 * time.Hour}
		b.compact(t.Context(), tenant, job)
		b.plan()
		require.Empty(t, b.Status().Failures)
		require.Equal(t, minBackoff, tenant.failed[job.Key].backoff)
	})
}

func TestAnErasureIsNotReportedWhileTheBucketSendsPages(t *testing.T) {
	b := newWorkerBed(t)
	confirmed := false
	b.cfg.ConfirmUpload = func(context.Context, layout.Source) error {
		confirmed = true
		return errOutdated
	}
	for _, b.sendsPages = range []bool{true, false} {
		require.Error(t, b.reportErased(t.Context(), b.erasureOf("a"), layout.Deletion{}))
		require.Equal(t, !b.sendsPages, confirmed)
	}
}

func TestTheSmallestWindowMergesFewerBlocksIfItIsTooLarge(t *testing.T) {
	for bytes, want := range map[int64]string{150 << 20: "missing (index)", 200 << 20: "it needs 1201 MiB"} {
		b := newWorkerBed(t)
		tenant := b.plan()[0]
		job := Job{Key: Key{width: 8 * hour}, Inputs: slices.Repeat(tenant.next.Inputs, 2)}
		for i := range job.Inputs {
			job.Inputs[i].Bytes = bytes
		}
		b.compact(t.Context(), tenant, job)
		require.ErrorContains(t, tenant.failed[job.Key].err, want, "only an admitted job reads the indexes")
	}
}

func TestAJobThatLackedDiskSpaceRunsWhenTheSpaceReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocks, yesterday := row(2, 2*hour), time.Now().UnixMilli()-day // only their window of 8 hours is due
		for i := range blocks {
			blocks[i].MinTime += yesterday
			blocks[i].MaxTime += yesterday
			blocks[i].UploadedMs += yesterday
		}
		b := workerBedWith(t, blocks)
		spare := int64(-100 << 20)
		b.cfg.Limits.SpareBytes = func() int64 { return spare }
		b.compactor.Limits = b.cfg.Limits
		require.True(t, b.round(t.Context()))
		require.False(t, b.round(t.Context()), "the disk is still full")
		require.ErrorIs(t, b.Status().Failures[0], layout.ErrTooLarge)

		spare = -1
		require.False(t, b.round(t.Context()), "too little space has returned")

		spare = 1 << 30
		require.True(t, b.round(t.Context()), "the job waits for its backoff")
		require.False(t, b.round(t.Context()), "its failure for lack of an index has its own backoff")
		require.Empty(t, b.Status().Failures)
	})
}
