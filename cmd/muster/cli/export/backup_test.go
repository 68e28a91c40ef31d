package export

import (
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/scripts/testkit/querytest"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// backup is a directory into which a real node is exported.
type backup struct {
	*querytest.Node
	t        *testing.T
	dir      string
	now      int64
	want     map[string]string // the value of each written sample
	warnings string            // of the last export
}

func newBackup(t *testing.T) *backup {
	return &backup{Node: querytest.New(t), t: t, dir: t.TempDir(), now: querytest.Now().UnixMilli(), want: map[string]string{}}
}

func (b *backup) add(name string, s apitest.Sample) {
	ls := labels.FromStrings("__name__", name)
	b.Write(apitest.Series{Labels: ls, Samples: []apitest.Sample{s}})
	b.want[fmt.Sprint(ls, s.T)] = fmt.Sprint(s.V)
	if s.H != nil {
		b.want[fmt.Sprint(ls, s.T)] = s.H.ToFloat(nil).Compact(0).String()
	}
}

// write adds a sample every scrapeMs between two ages in hours.
func (b *backup) write(name string, oldest, youngest int64, v float64) {
	for at := b.now - oldest*hour; at < b.now-youngest*hour; at += scrapeMs {
		b.add(name, apitest.Sample{T: at, V: v})
	}
}

func (b *backup) try(ctx context.Context, change ...func(*Options)) (Result, error) {
	b.Reads = 0
	b.warnings = ""
	o := Options{
		Client: b.Client(), Tenant: querytest.Tenant, Dir: b.dir, Identity: "tenant a", Selectors: [][]*labels.Matcher{nil},
		EndMs: b.now + 366*state.Day, NowMs: b.now, Notef: func(string, ...any) {}, Warn: func(text string) { b.warnings += text },
	}
	for _, f := range change {
		f(&o)
	}
	return Run(ctx, o)
}

func (b *backup) export(change ...func(*Options)) Result {
	b.t.Helper()
	got, err := b.try(b.t.Context(), change...)
	require.NoError(b.t, err)
	require.Len(b.t, b.stored(), int(got.Samples))
	return got
}

// requireComplete exports, and expects exactly the written samples.
func (b *backup) requireComplete(change ...func(*Options)) Result {
	b.t.Helper()
	got := b.export(change...)
	require.Equal(b.t, b.want, b.stored())
	require.Empty(b.t, got.Lost)
	return got
}

func (b *backup) blocks() []string {
	blocks, _ := filepath.Glob(filepath.Join(b.dir, "0*"))
	return blocks
}

// stored returns the samples that promtool reads from the directory.
func (b *backup) stored() map[string]string {
	b.t.Helper()
	db, err := promtsdb.OpenDBReadOnly(b.dir, b.t.TempDir(), nil)
	require.NoError(b.t, err)
	defer db.Close()
	q, err := db.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	all := map[string]string{}
	set := q.Select(b.t.Context(), true, &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64}, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", ""))
	for set.Next() {
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			bits, h := valueAt(it, kind)
			text := fmt.Sprint(math.Float64frombits(bits))
			if h != nil {
				text = h.String()
			}
			all[fmt.Sprint(set.At().Labels(), it.AtT())] = text
		}
		require.NoError(b.t, it.Err())
	}
	require.NoError(b.t, set.Err())
	return all
}

// editProgress changes the JSON objects of the progress file and of its parts.
func (b *backup) editProgress(edit func(map[string]any)) {
	var file map[string]any
	path := filepath.Join(b.dir, progressName)
	require.NoError(b.t, durable.ReadJSON(path, &file))
	edit(file)
	for _, p := range file["parts"].([]any) {
		edit(p.(map[string]any))
	}
	require.NoError(b.t, durable.WriteJSON(path, file))
}

// asRelease080 leaves the fields that release 0.8.0 wrote.
func (b *backup) asRelease080() {
	b.editProgress(func(fields map[string]any) {
		maps.DeleteFunc(fields, func(name string, _ any) bool {
			return !slices.Contains([]string{"identity", "start_ms", "parts", "end_ms", "open_ms", "block", "samples"}, name)
		})
	})
	require.NoError(b.t, os.Remove(filepath.Join(b.dir, walName)))
}

// withoutStamps responds like a node that cannot prove that a range is unchanged.
func withoutStamps(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if r.URL.Path == "/api/v1/export/stamp" {
		w.Header().Set("Muster-Complete", "true")
		_, _ = w.Write([]byte(`{"data":{"tenant_label":"tenant_id"}}`))
		return
	}
	next.ServeHTTP(w, r)
}
