package cleaner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAListingThatOverwritesTheCatalogueOfAnImportIsRepeated(t *testing.T) {
	f, ctx := newFixture(t), t.Context()
	worker, importer, reader := f.newPurger("n1"), f.newPurger("n2"), f.newPurger("n3").cfg.Catalogue
	require.NoError(t, worker.list(ctx, f.now, ""))
	f.advance(time.Second)
	imported := f.upload("a")
	require.NoError(t, importer.relist(ctx, "a"))
	heartbeat := liveMember("n2", true)
	heartbeat.Report.Catalogue = &clusterpb.CatalogueStatus{Imports: importer.cfg.Catalogue.Latest().Imports}
	f.healths = append(f.healths, heartbeat)
	for range 2 {
		f.advance(10 * time.Second)
		f.run(worker)
	}
	require.NoError(t, reader.Load(ctx))
	require.NoError(t, reader.Latest().Doubt("a", "", f.healths))
	require.NotNil(t, reader.Latest().Find("a", imported))

	heartbeat.Report.Catalogue.Imports = map[string]int64{"a": f.now.UnixMilli(), "wrong-clock": f.now.Add(time.Hour).UnixMilli()}
	f.advance(10 * time.Second)
	f.run(worker)
	require.Equal(t, reader.Latest().ListedMs, worker.cfg.Catalogue.Latest().ListedMs)
}
