package overlap

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// emptyTenant has no series. Package e2e tests the comparison with real tenants.
type emptyTenant struct{ Tenant }

func (emptyTenant) Metrics(context.Context, int64, int64) ([]string, error) { return nil, nil }

func discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// parse reads labels such as "a=1 b=2".
func parse(text string) map[string]string {
	all := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		all[name] = value
	}
	return all
}

// scrapes returns n samples, one a minute from the given second on.
func scrapes(second, n int64, first, increase float64) chunks.Meta {
	c := chunkenc.NewXORChunk()
	app, _ := c.Appender()
	for i := range n {
		app.Append(0, (second+i*60)*1000, first)
		first += increase
	}
	return chunks.Meta{Chunk: c, MinTime: second * 1000, MaxTime: (second + (n-1)*60) * 1000}
}

func oneHistogram(seed int64) chunks.Meta {
	c := chunkenc.NewHistogramChunk()
	app, _ := c.Appender()
	_, _, _, _ = app.AppendHistogram(nil, 0, 0, tsdbutil.GenerateTestHistogram(seed), true)
	return chunks.Meta{Chunk: c}
}

func writeBlock(t *testing.T, parent, external string, n int, series func(int) (labels.Labels, []chunks.Meta)) {
	id := ulid.Make()
	dir := filepath.Join(parent, id.String())
	require.NoError(t, os.Mkdir(dir, 0o700))
	w, err := blockdir.NewWriter(dir, int64(n+100)<<8)
	require.NoError(t, err)
	defer w.Close()
	for i := range n {
		require.NoError(t, w.Add(series(i)))
	}
	meta, err := w.Finish(t.Context())
	require.NoError(t, err)
	meta.ULID, meta.Version = id, 1
	require.NoError(t, durable.WriteJSON(filepath.Join(dir, "meta.json"), layout.Meta{BlockMeta: meta, Thanos: layout.Thanos{Labels: parse(external)}}))
}

// testBlock has series of the metric m, separated by commas, which all have the same chunks.
type testBlock struct {
	external, series string
	chunks           []chunks.Meta
}

func block(external, series string, metas ...chunks.Meta) testBlock {
	return testBlock{external, series, metas}
}

func find(t *testing.T, dir, given string, more ...testBlock) []importer.ImportBlock {
	for _, b := range more {
		series := strings.Split(b.series, ",")
		writeBlock(t, dir, b.external, len(series), func(i int) (labels.Labels, []chunks.Meta) {
			return labels.FromMap(parse("__name__=m " + series[i])), slices.Clone(b.chunks)
		})
	}
	target := layout.ImportTarget{Cluster: "c", Tenant: "t", Labels: catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}}
	blocks, err := importer.FindImports(dir, target, parse(given))
	require.NoError(t, err)
	return blocks
}

func check(t *testing.T, ha HA, blocks []importer.ImportBlock) Report {
	c := Check{TenantID: "t", Tenant: emptyTenant{}, HA: ha}
	for _, b := range LargestFirst(blocks) {
		require.NoError(t, c.Add(t.Context(), b))
	}
	require.Empty(t, c.Report().NotCompared)
	return c.Report()
}
