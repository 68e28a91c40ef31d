package cleaner

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
)

// Reads outside its time skip a deletion that is erased in the bucket, so each block that they may read must reopen it.
func TestAForeignBlockReopensAnErasure(t *testing.T) {
	for name, c := range map[string]struct {
		replica string
		sources int
	}{
		"of Thanos Receive":     {"receive-0", 1},
		"of a Thanos Compactor": {"receive-0", 2},
		"of another cluster":    {strings.Repeat("ab", 16), 1}, // read with --store-gateway.all-clusters
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.upload("a")
			deletedAt := f.now.Add(-time.Hour).UnixMilli()
			f.Apply(&clusterpb.DeleteSeries{
				Tenant: "a", StartMs: deletedAt, EndMs: deletedAt, Now: true,
				Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "password", Value: "x"}}}},
			})
			id := f.State().Revision()
			erasedAt := func() int64 { return f.State().Tenant("a").GetDeletions().GetRecords()[0].GetBucketErasedMs() }
			p := f.newPurger("n1")
			p.cfg.Reports = func(context.Context, map[string]int64) map[string]*ship.UploadReport { return nil }
			f.run(p)
			for _, action := range []clusterpb.ChangeDeletion_Action{clusterpb.ChangeDeletion_NODES_ERASED, clusterpb.ChangeDeletion_BUCKET_ERASED} {
				f.Apply(&clusterpb.ChangeDeletion{Tenant: "a", Id: id, Action: action})
			}
			require.NotZero(t, erasedAt())

			f.advance(24 * time.Hour)
			var m layout.Meta
			m.ULID = ulid.MustNewDefault(f.now)
			m.MinTime, m.MaxTime = deletedAt-time.Hour.Milliseconds(), deletedAt+time.Hour.Milliseconds()
			m.Compaction.Sources = []ulid.ULID{m.ULID}
			if c.sources > 1 {
				m.Compaction.Sources = []ulid.ULID{ulid.Make(), ulid.Make()}
			}
			settings := f.State().Settings()
			m.Thanos.Labels = map[string]string{settings.GetTenantLabel(): "a", settings.GetReplicaLabel(): c.replica}
			text, err := json.Marshal(m)
			require.NoError(t, err)
			require.NoError(t, f.bucket.Upload(t.Context(), m.ULID.String()+"/meta.json", bytes.NewReader(text)))
			f.run(p)
			require.NotNil(t, p.cfg.Catalogue.Latest().Find("a", m.ULID))
			require.Zero(t, erasedAt(), "the deletion still counts as erased")
		})
	}
}
