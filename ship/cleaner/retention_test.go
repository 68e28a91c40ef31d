package cleaner

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/layout"
)

const day = 24 * time.Hour

// retentionFixture runs a purger on the virtual clock, which the bucket uses too.
type retentionFixture struct {
	*fixture
	p *Cleaner
}

func withRetention(t *testing.T, test func(t *testing.T, f retentionFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.Apply(retain("a", day, 30*day))
		test(t, retentionFixture{f, f.newPurger("n1")})
	})
}

func retain(tenant string, local, bucket time.Duration) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: tenant, Spec: &clusterpb.TenantSpec{RetentionMs: new(local.Milliseconds()), BucketRetentionMs: new(bucket.Milliseconds())}}
}

// runAfter lets time pass, ends the delays that are over, and runs the purger.
func (f retentionFixture) runAfter(d time.Duration) {
	time.Sleep(d)
	f.advance(d)
	f.Apply(&clusterpb.EndDeletionDelays{})
	f.run(f.p)
}

// ending makes a block end now, and sets the program that uploaded it.
func (f retentionFixture) ending(source string, id ulid.ULID) ulid.ULID {
	var m layout.Meta
	name := id.String() + "/meta.json"
	require.NoError(f.t, json.Unmarshal(f.bucket.Objects()[name], &m))
	m.MaxTime, m.Thanos.Source = f.now.UnixMilli(), source
	text, err := json.Marshal(m)
	require.NoError(f.t, err)
	require.NoError(f.t, f.bucket.Upload(f.t.Context(), name, bytes.NewReader(text)))
	return id
}

func (f retentionFixture) block(tenant string) ulid.ULID {
	return f.ending("receive", f.upload(tenant))
}

func (f retentionFixture) remove(id ulid.ULID) {
	for name := range f.bucket.Objects() {
		if strings.HasPrefix(name, id.String()) {
			require.NoError(f.t, f.bucket.Delete(f.t.Context(), name))
		}
	}
}

func TestOnlyExpiredBlocksOfThisClusterAndTenantAreMarked(t *testing.T) {
	withRetention(t, func(t *testing.T, f retentionFixture) {
		first, second := f.block("a"), f.block("a")
		compacted := f.ending("compactor", f.putBlock("a", "", first, second))
		foreign := f.ending("receive", f.uploadFrom("other", "a", f.State().Tenant("a").GetIncarnation()))
		f.ending("compactor", f.putBlock("a", "", first, foreign))
		f.ending("bucket.upload", f.putBlock("a", "old-prometheus"))
		f.block("forever")
		f.upload("a") // a block without an end
		f.runAfter(day)
		f.block("a")
		f.runAfter(29*day - time.Hour)
		f.requireMarked()
		for range 2 {
			f.runAfter(time.Hour)
			f.requireMarked(first, second, compacted)
			require.InDelta(t, 3, testutil.ToFloat64(f.p.metrics.leftAlone), 0)
			require.InDelta(t, 3, testutil.ToFloat64(f.p.metrics.marked), 0)
		}
	})
}

func TestABlockImportedWithTheClustersIDExpiresAfterItsCompaction(t *testing.T) {
	withRetention(t, func(_ *testing.T, f retentionFixture) {
		source := ulid.MustNewDefault(f.now.Add(-400 * day))
		imported := f.ending("bucket.upload", f.putBlock("a", f.State().Cluster().GetId(), source))
		f.runAfter(time.Hour)
		compacted := f.ending("compactor", f.putBlock("a", "", source))
		f.remove(imported)
		f.runAfter(2 * day)
		f.runAfter(30 * day)
		f.requireMarked(compacted)
	})
}

func TestAnExpiredBlockIsKeptWhileItsExpiryIsInDoubt(t *testing.T) {
	for name, doubt := range map[string]func(f retentionFixture){
		"the state is not confirmed": func(f retentionFixture) { f.p.cfg.DeletionTime = func() time.Time { return time.Time{} } },
		"all clocks are ahead":       func(f retentionFixture) { f.Apply(retain("a", day, 60*day)); f.advance(365 * day) },
		"the retention is longer":    func(f retentionFixture) { f.Apply(retain("a", 60*day, 30*day)) },
		"the retention is unlimited": func(f retentionFixture) { f.Apply(retain("a", 0, 30*day)) },
		"the delay is not over":      func(f retentionFixture) { f.Apply(retain("a", day, 0)); f.Apply(retain("a", day, day)) },
		"the tenant can be restored": func(f retentionFixture) { f.Apply(&clusterpb.DeleteTenant{Id: "a"}) },
		"the cluster was recovered":  func(f retentionFixture) { f.Apply(&clusterpb.RecoverCluster{Node: "n1", Known: f.State().Revision()}) },
	} {
		t.Run(name, func(t *testing.T) {
			withRetention(t, func(_ *testing.T, f retentionFixture) {
				f.block("a")
				f.runAfter(30*day - time.Hour)
				doubt(f)
				f.runAfter(2 * time.Hour)
				f.requireMarked()
			})
		})
	}
}

func TestAFailureAffectsOneTenantAndIsRetried(t *testing.T) {
	withRetention(t, func(t *testing.T, f retentionFixture) {
		f.Apply(retain("b", day, 30*day))
		a, b := f.block("a"), f.block("b")
		f.bucket.failUploads.Store(new(a.String()))
		f.runAfter(31 * day)
		f.requireMarked(b)
		require.InDelta(t, 1, testutil.ToFloat64(f.p.metrics.failures), 0)
		f.bucket.failUploads.Store(nil)
		f.runAfter(time.Hour)
		f.requireMarked(a, b)
	})
}

func TestUploadRecordsAreDeletedOnceNoBlockNeedsThem(t *testing.T) {
	withRetention(t, func(t *testing.T, f retentionFixture) {
		source := f.block("forever")
		f.remove(f.block("a")) // recorded, but never uploaded
		f.remove(f.uploadFrom("other", "a", 1))
		f.runAfter(2 * day)
		require.Equal(t, 3, f.uploadRecords())
		f.runAfter(60 * day)
		compacted := f.ending("compactor", f.putBlock("forever", "", source))
		f.remove(source)
		f.runAfter(2 * day)
		require.Equal(t, 2, f.uploadRecords())
		f.remove(compacted)
		f.runAfter(2 * day)
		require.Equal(t, 1, f.uploadRecords(), "the record of the other cluster must be kept")
	})
}
