package ship_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestBlockIsShippedOnceAndReadable(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	newer := shiptest.WriteBlock(t, b.Sources[0].Dir, 2*shiptest.Hour, 60)
	older := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 60)
	if n := b.Sync(t); n != 2 {
		t.Fatalf("uploaded %d blocks", n)
	}
	if !b.IsShipped(0, older) || !b.IsShipped(0, newer) {
		t.Fatal("shipped, but not safe")
	}
	if n := shiptest.SamplesIn(t, b.Root); n != 2*60*shiptest.Samples {
		t.Errorf("the bucket has %d samples", n)
	}

	names := b.Bucket.Names
	require.Len(t, names, 6)
	for i, of := range slices.Collect(slices.Chunk(names, 3)) {
		id, _, _ := strings.Cut(of[0], "/")
		require.Equal(t, []string{id + "/chunks/000001", id + "/index", id + "/meta.json"}, of)
		m, err := layout.ReadBack(t.Context(), b.Bucket, id)
		require.NoError(t, err)
		require.Equal(t, int64(2*i)*shiptest.Hour, m.MinTime, "windows are uploaded oldest first")
	}

	for range 2 { // check the in-memory ledger, then the ledger reloaded from disk
		if n := b.Sync(t); n != 0 || b.Bucket.Count("") != len(names) {
			t.Fatal("shipped again")
		}
		b.Restart(t)
	}
}

func TestMetaCarriesTheThanosSection(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	now := time.Date(2026, 11, 22, 12, 0, 0, 5, time.FixedZone("", 3600))
	b.Shipper.Config().Now = func() time.Time { return now }
	id := b.Upload(t, 0, 0, 20)
	m, err := layout.ReadBack(t.Context(), b.Bucket, id.String())
	shiptest.Must(t, err)
	if m.ULID != id || m.Version != 1 || m.Stats.NumSamples != 20*shiptest.Samples || m.MaxTime > 2*shiptest.Hour {
		t.Errorf("Prometheus' part: %+v", m.BlockMeta)
	}
	require.Equal(t, promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}, m.Compaction, "Thanos would drop other blocks with the same sources")
	th := m.Thanos
	if th.Labels["tenant_id"] != "a" || th.Labels["receive_replica"] != "c1" || th.Source != "receive" || th.Downsample.Resolution != 0 {
		t.Errorf("thanos section: %+v", th)
	}
	if !th.UploadTime.Equal(now) || th.UploadTime.Location() != time.UTC {
		t.Errorf("upload time %v", th.UploadTime)
	}
	if !slices.IsSortedFunc(th.Files, func(a, b layout.File) int { return strings.Compare(a.RelPath, b.RelPath) }) {
		t.Error("files are not sorted")
	}
	if len(th.Files) != len(th.SegmentFiles)+2 || th.SegmentFiles[0] != "000001" {
		t.Errorf("files %v, segments %v", th.Files, th.SegmentFiles)
	}
	for _, file := range th.Files {
		st, err := os.Stat(filepath.Join(b.Root, id.String(), file.RelPath))
		shiptest.Must(t, err)
		if want := st.Size(); (file.RelPath == layout.MetaName) != (file.SizeBytes == 0) || (file.SizeBytes != 0 && file.SizeBytes != want) {
			t.Errorf("%s has %d bytes, meta.json says %d", file.RelPath, want, file.SizeBytes)
		}
	}
}

func TestObjectsAreTheOwnersAlone(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 3)
	b.Sync(t)
	shiptest.Must(t, filepath.WalkDir(b.Root, func(p string, d os.DirEntry, err error) error {
		shiptest.Must(t, err)
		info, err := d.Info()
		shiptest.Must(t, err)
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v", p, info.Mode())
		}
		return nil
	}))
}

func TestBlocksThatAreNotShipped(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	dir := b.Sources[0].Dir
	// Add an unfinished block and directories that are not blocks.
	id := shiptest.WriteBlock(t, dir, 0, 3)
	shiptest.Must(t, os.Rename(filepath.Join(dir, id.String()), filepath.Join(dir, id.String()+".tmp-for-creation")))
	for _, name := range []string{"wal", "chunks_head", "wbl"} {
		shiptest.Must(t, os.Mkdir(filepath.Join(dir, name), 0o700))
	}
	// Add a locally compacted block and a block without samples.
	compacted, empty := shiptest.WriteBlock(t, dir, 0, 3), shiptest.WriteBlock(t, dir, 0, 3)
	edit(t, dir, compacted, `"level": 1`, `"level": 2`)
	edit(t, dir, empty, fmt.Sprintf(`"numSamples": %d`, 3*shiptest.Samples), `"numSamples": 0`)
	if n := b.Sync(t); n != 0 || len(b.Bucket.Names) != 0 {
		t.Fatalf("uploaded %v", b.Bucket.Names)
	}
	if b.IsShipped(0, compacted) || b.IsShipped(0, id) {
		t.Error("called safe, but the bucket does not have it")
	}
	if !b.IsShipped(0, empty) {
		t.Error("a block without samples has nothing to lose")
	}
}

// A damaged block would halt the Thanos Compactor. The Check callback detects it before the upload.
func TestADamagedBlockIsNotUploaded(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	dir := b.Sources[0].Dir
	whole, noMeta, broken := shiptest.WriteBlock(t, dir, 0, 3), shiptest.WriteBlock(t, dir, 0, 3), shiptest.WriteBlock(t, dir, 0, 3)
	shiptest.Must(t, os.Remove(filepath.Join(dir, noMeta.String(), layout.MetaName)))
	shiptest.Must(t, os.Truncate(filepath.Join(dir, broken.String(), layout.ChunksName, "000001"), 100))
	checked := map[ulid.ULID]error{}
	b.Shipper.Config().Check = func(ctx context.Context, s layout.Source, id ulid.ULID) error {
		_, err := blockdir.Check(ctx, filepath.Join(s.Dir, id.String()), id)
		checked[id] = err
		return err
	}
	if n, err := b.Shipper.Sync(t.Context()); n != 1 || !errors.Is(err, blockdir.ErrDamaged) {
		t.Fatalf("%d uploads: %v", n, err)
	}
	if !b.IsShipped(0, whole) || b.IsShipped(0, noMeta) || b.IsShipped(0, broken) || b.Bucket.Count(layout.MetaName) != 1 {
		t.Fatalf("uploaded %v", b.Bucket.Names)
	}
	if len(checked) != 3 || checked[whole] != nil || checked[noMeta] == nil || checked[broken] == nil {
		t.Fatalf("checked: %v", checked)
	}
}

func edit(t *testing.T, dir string, id ulid.ULID, from, to string) {
	t.Helper()
	p := filepath.Join(dir, id.String(), layout.MetaName)
	data, err := os.ReadFile(p)
	shiptest.Must(t, err)
	if !strings.Contains(string(data), from) {
		t.Fatalf("no %s in %s", from, data)
	}
	shiptest.Must(t, os.WriteFile(p, []byte(strings.ReplaceAll(string(data), from, to)), 0o600))
}

// The bucket acknowledges the upload but stores something else.
func TestABlockThatDiffersInTheBucketIsNeverSafe(t *testing.T) {
	testkit.Long(t)
	for name, spoil := range map[string]func(t *testing.T, root string, id ulid.ULID){
		"object missing": func(t *testing.T, root string, id ulid.ULID) {
			shiptest.Must(t, os.Remove(filepath.Join(root, id.String(), "chunks", "000001")))
		},
		"object short": func(t *testing.T, root string, id ulid.ULID) {
			shiptest.Must(t, os.Truncate(filepath.Join(root, id.String(), "index"), 10))
		},
		"of another cluster": func(t *testing.T, root string, id ulid.ULID) { edit(t, root, id, `"c1"`, `"c2"`) },
		"not JSON": func(t *testing.T, root string, id ulid.ULID) {
			shiptest.Must(t, os.Truncate(filepath.Join(root, id.String(), layout.MetaName), 20))
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := shiptest.NewBed(t, "a")
			id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 5)
			b.Bucket.Refuse = func(op, name string) error {
				if op == "get" {
					spoil(t, b.Root, ulid.MustParse(filepath.Dir(name)))
				}
				return nil
			}
			_, err := b.Shipper.Sync(t.Context())
			require.Error(t, err)
			require.False(t, b.IsShipped(0, id))
			require.Equal(t, 1.0, testutil.ToFloat64(b.Shipper.FailuresMetric().WithLabelValues("a")))

			b.Bucket.Refuse = nil
			b.Sync(t)
			require.True(t, b.IsShipped(0, id))
			require.Equal(t, 5*shiptest.Samples, shiptest.SamplesIn(t, b.Root), "the second upload replaces the spoiled objects")
		})
	}
}

// A request that timed out may reach the bucket later, so an ID is never used for other content.
func TestAFailedUploadIsNotResumedWithOtherSamples(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Bucket.Refuse = func(_, name string) error {
		if strings.HasSuffix(name, layout.MetaName) {
			return errors.New("timeout")
		}
		return nil
	}
	_, err := b.Shipper.Sync(t.Context())
	require.Error(t, err)
	b.Bucket.Refuse = nil
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 2)
	_, err = b.Shipper.Sync(t.Context())
	require.ErrorIs(t, err, ship.ErrInputsChanged)
	b.Sync(t)
	require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, b.Root))
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(b.Bucket.Names))), len(b.Bucket.Names), "an object was overwritten")
}

func TestOneFailingTenantStopsNoOther(t *testing.T) {
	testkit.Long(t)
	b := shiptest.NewBed(t, "a", "b", "c", "d")
	var ids []ulid.ULID
	for _, src := range b.Sources {
		ids = append(ids, shiptest.WriteBlock(t, src.Dir, 0, 2))
	}
	b.Sources[1].Labels = labels.EmptyLabels()
	edit(t, b.Sources[2].Dir, ids[2], `"ulid"`, `"ulid`)
	good := shiptest.WriteBlock(t, b.Sources[2].Dir, 2*shiptest.Hour, 2)
	_, err := b.Shipper.Sync(t.Context())
	if !errors.Is(err, layout.ErrNoLabels) || !strings.Contains(err.Error(), ids[2].String()) {
		t.Errorf("error %v", err)
	}
	if !b.IsShipped(0, ids[0]) || !b.IsShipped(3, ids[3]) || !b.IsShipped(2, good) {
		t.Error("the others were not shipped")
	}
	if b.IsShipped(1, ids[1]) || b.IsShipped(2, ids[2]) {
		t.Error("the failing ones are safe")
	}
	if n := b.Bucket.Count(layout.MetaName); n != 3 {
		t.Errorf("%d blocks in the bucket", n)
	}
	err = testutil.GatherAndCompare(b.Reg, strings.NewReader(`
# HELP thanos_shipper_uploads_total Blocks uploaded.
# TYPE thanos_shipper_uploads_total counter
thanos_shipper_uploads_total{tenant="a"} 1
thanos_shipper_uploads_total{tenant="b"} 0
thanos_shipper_uploads_total{tenant="c"} 1
thanos_shipper_uploads_total{tenant="d"} 1
`), "thanos_shipper_uploads_total")
	shiptest.Must(t, err)
}

func TestBucketErrorsAreTriedAgain(t *testing.T) {
	testkit.Long(t)
	boom := errors.New("bucket is away")
	for _, c := range []struct{ op, suffix string }{
		{"upload", "000001"}, {"upload", layout.IndexName}, {"upload", layout.MetaName}, {"get", layout.MetaName},
	} {
		t.Run(c.op+" "+c.suffix, func(t *testing.T) {
			b := shiptest.NewBed(t, "a")
			id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 40)
			b.Bucket.Refuse = func(op, name string) error {
				if op == c.op && strings.HasSuffix(name, c.suffix) {
					return boom
				}
				return nil
			}
			if _, err := b.Shipper.Sync(t.Context()); !errors.Is(err, boom) {
				t.Fatalf("error %v", err)
			}
			if b.IsShipped(0, id) {
				t.Fatal("safe without a proof")
			}
			if n := testutil.ToFloat64(b.Shipper.PendingMetric()); n != 1 {
				t.Errorf("pending %v", n)
			}
			b.Bucket.Refuse = nil
			b.Sync(t)
			if !b.IsShipped(0, id) || shiptest.SamplesIn(t, b.Root) != 40*shiptest.Samples {
				t.Fatal("not resumed")
			}
		})
	}
}

// tomorrow is a time at which all new blocks are due.
func tomorrow() time.Time { return time.Now().Add(24 * time.Hour) }

func TestRunEndsAfterTheBlockInFlight(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	ids := []ulid.ULID{shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 3), shiptest.WriteBlock(t, b.Sources[0].Dir, 2*shiptest.Hour, 3)}
	ctx, cancel := context.WithCancel(t.Context())
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && strings.HasSuffix(name, layout.IndexName) {
			cancel() // cancel while the first block is being uploaded
		}
		return nil
	}
	b.Shipper.Config().Now = tomorrow
	shiptest.Must(t, b.Shipper.Run(ctx))
	if !b.IsShipped(0, ids[0]) {
		t.Error("the block in flight was dropped")
	}
	if b.IsShipped(0, ids[1]) || b.Bucket.Count(layout.MetaName) != 1 {
		t.Error("a block was begun after the end")
	}
}

func TestRunGivesUpWhenTheDrainIsOver(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 3)
	b.Shipper.Config().Drain = time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	b.Shipper.Config().Bucket = hanging{Bucket: b.Bucket, begun: cancel}
	b.Shipper.Config().Now = tomorrow
	shiptest.Must(t, b.Shipper.Run(ctx))
	if n := testutil.ToFloat64(b.Shipper.PendingMetric()); n != 1 {
		t.Errorf("pending %v", n)
	}
}

// hanging is a bucket whose uploads block until their context is canceled.
type hanging struct {
	objstore.Bucket
	begun func()
}

func (h hanging) Upload(ctx context.Context, _ string, _ io.Reader, _ ...objstore.ObjectUploadOption) error {
	h.begun()
	<-ctx.Done()
	return ctx.Err()
}

func TestTheOldestPendingBlockAndTheLastUploadAreKnown(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	dir := b.Sources[0].Dir
	id := shiptest.WriteBlock(t, dir, 2*shiptest.Hour, 3)
	first, err := blockdir.Read(filepath.Join(dir, id.String()), id)
	shiptest.Must(t, err)
	shiptest.WriteBlock(t, dir, 4*shiptest.Hour, 3)
	empty := shiptest.WriteBlock(t, dir, 6*shiptest.Hour, 3)
	edit(t, dir, empty, fmt.Sprintf(`"numSamples": %d`, 3*shiptest.Samples), `"numSamples": 0`)
	b.Bucket.Refuse = func(string, string) error { return errors.New("bucket is away") }
	if _, err := b.Shipper.Sync(t.Context()); err == nil {
		t.Fatal("the bucket was away")
	}
	if at := b.Shipper.OldestPending(); at.UnixMilli() != first.MaxTime || !b.Ledger.LastUpload().IsZero() {
		t.Errorf("the oldest ends at %v, last upload %v", at, b.Ledger.LastUpload())
	}
	b.Bucket.Refuse = nil
	b.Sync(t)
	last := b.Ledger.LastUpload()
	if at := b.Shipper.OldestPending(); !at.IsZero() || last.IsZero() {
		t.Errorf("the oldest ends at %v, last upload %v", at, last)
	}
	b.Restart(t)
	if at := b.Ledger.LastUpload(); !at.Equal(last) {
		t.Errorf("last upload %v, after a restart %v", last, at)
	}
}

func TestEveryIsAQuarterAtMostHalfAMinute(t *testing.T) {
	for block, want := range map[time.Duration]time.Duration{2 * time.Hour: 30 * time.Second, 10 * time.Second: 2500 * time.Millisecond} {
		if got := ship.Every(block); got != want {
			t.Errorf("%v: %v", block, got)
		}
	}
}

// None of a tenant's blocks is uploaded until the Confirm callback has verified that the tenant
// still exists. It is called once per tenant and scan.
func TestUnconfirmedTenantsAreNotShipped(t *testing.T) {
	testkit.Long(t)
	b := shiptest.NewBed(t, "a", "b")
	var ids []ulid.ULID
	for _, src := range b.Sources {
		ids = append(ids, shiptest.WriteBlock(t, src.Dir, 0, 5))
		shiptest.WriteBlock(t, src.Dir, 2*shiptest.Hour, 5)
	}
	over := errors.New("over")
	asked := map[string]int{}
	var mu sync.Mutex
	b.Shipper.Config().Confirm = func(_ context.Context, src layout.Source) error {
		mu.Lock()
		defer mu.Unlock()
		asked[src.Tenant]++
		if src.Tenant == "a" {
			return over
		}
		return nil
	}
	n, err := b.Shipper.Sync(t.Context())
	if n != 2 || !errors.Is(err, over) || !strings.Contains(err.Error(), "1 tenants have blocks that cannot be uploaded yet") {
		t.Errorf("%d uploaded, %v; want the two of b", n, err)
	}
	if b.IsShipped(0, ids[0]) || !b.IsShipped(1, ids[1]) || asked["a"] != 1 || asked["b"] != 1 || b.Shipper.Pending() != 2 {
		t.Errorf("a safe %v, b safe %v, asked %v, %d pending", b.IsShipped(0, ids[0]), b.IsShipped(1, ids[1]), asked, b.Shipper.Pending())
	}
	b.Shipper.Config().Confirm = nil
	if n := b.Sync(t); n != 2 {
		t.Errorf("%d uploaded later, want the two of a", n)
	}
}
