package prom

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage/remote"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/compaction"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
)

// realBlocks returns the directories of a block that Thanos Receive 0.42.4 has uploaded, of Prometheus' block with
// index format 1, and of one tenant's local blocks from each release. The first two are in the first hours of 1970.
func realBlocks(t *testing.T) []string {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	dirs := []string{"testdata/receive-block", filepath.Join(strings.TrimSpace(string(module)), "tsdb/testdata/index_format_v1")}
	archives, _ := filepath.Glob("../../cmd/muster/e2e/testdata/released/*.tar.gz")
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		dir := t.TempDir()
		require.NoError(t, exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", dir).Run())
		open, _ := filepath.Glob(dir + "/n1/tenants/team-a.*/0*")
		archived, _ := filepath.Glob(dir + "/n1/tenants/team-a.*/archive/0*")
		require.NotEmpty(t, open, archive)
		dirs = slices.Concat(dirs, open, archived)
	}
	return dirs
}

// overlappingBlock writes random samples of two hours, and returns the block's directory. The floats of the metric m
// differ between blocks, and have three digits. In the metric "conflict", histograms and sample types differ too.
func overlappingBlock(t *testing.T, random *rand.Rand, firstHour int64) string {
	b, dir := blockOf("a", "0"), t.TempDir()
	special := []float64{math.NaN(), math.Float64frombits(value.StaleNaN), math.Inf(-1), math.Copysign(0, -1), 0, 7}
	for i := range 15 {
		var times []int64
		for minute := firstHour * 60; minute < (firstHour+2)*60; minute += 5 + 5*random.Int64N(3) {
			times = append(times, minute*60_000)
		}
		name, kind, offset := "m", i%4, int64(0)
		float := func(int64) float64 { return float64(100 + random.IntN(900)) }
		if i >= 8 {
			name, kind, offset = "conflict", random.IntN(4), random.Int64N(9)
			float = func(int64) float64 { return special[random.IntN(len(special))] }
		}
		ls := labels.FromStrings("__name__", name, "bar", fmt.Sprint(i), "foo", []string{"", "baz", "meh"}[i%3])
		s := apitest.FloatSeries(ls.WithoutEmpty(), float, times...)
		if kind < 2 {
			s.Chunk.Chunk = []chunkenc.Chunk{chunkenc.NewHistogramChunk(), chunkenc.NewFloatHistogramChunk()}[kind]
			app, err := s.Chunk.Chunk.Appender()
			require.NoError(t, err)
			for _, at := range times {
				h := tsdbutil.GenerateTestHistogram(at/60_000 + offset)
				if kind == 0 {
					_, _, app, err = app.AppendHistogram(nil, 0, at, h, true)
				} else {
					_, _, app, err = app.AppendFloatHistogram(nil, 0, at, h.ToFloat(nil), true)
				}
				require.NoError(t, err)
			}
		}
		b.Series = append(b.Series, s)
	}
	require.NoError(t, b.Write(dir))
	return filepath.Join(dir, b.ID.String())
}

// comparedBucket compares a member's queries with Prometheus' reader after each upload and deletion.
type comparedBucket struct {
	objstore.Bucket
	t          *testing.T
	shared     *testBucket
	member     *member
	random     *rand.Rand
	originals  []*promtsdb.Block
	catalogues [][]byte // of all steps
	conflicts  []string // the first result for the metric "conflict"
	matched    int      // random queries with samples
}

func (b *comparedBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	defer b.compare("after the upload of " + name)
	return b.Bucket.Upload(ctx, name, r, opts...)
}

func (b *comparedBucket) Delete(ctx context.Context, name string) error {
	defer b.compare("after the deletion of " + name)
	return b.Bucket.Delete(ctx, name)
}

// add uploads a block. A local block gets the external labels of the other blocks.
func (b *comparedBucket) add(dir string) ulid.ULID {
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { require.NoError(b.t, block.Close()) })
	b.originals = append(b.originals, block)
	for _, name := range []string{"/index", "/chunks/000001", "/meta.json"} {
		data, err := os.ReadFile(dir + name)
		require.NoError(b.t, err)
		if name == "/meta.json" && !bytes.Contains(data, []byte(`"thanos"`)) {
			data = fmt.Appendf(nil, `{"thanos": {"source": "receive", "labels": {"tenant_id": "a", "receive_replica": "0"}}, %s`, data[1:])
		}
		require.NoError(b.t, b.Bucket.Upload(b.t.Context(), block.String()+name, bytes.NewReader(data)))
	}
	return block.Meta().ULID
}

// compare lists the bucket, and runs queries with an earlier and with the new catalogue.
func (b *comparedBucket) compare(step string) {
	if b.t.Failed() {
		return
	}
	k := b.shared
	k.inventory.Header.ListedMs++
	latest, err := os.ReadFile(k.list().Path)
	require.NoError(b.t, err)
	b.catalogues = append(b.catalogues, latest)
	k.pages.Close() // cached pages would hide a deletion
	for _, saved := range [][]byte{pickOne(b.random, b.catalogues...), latest} {
		require.NoError(b.t, os.WriteFile(k.Path, saved, 0o600))
		k.Open()
		around := pickOne(b.random, b.originals...).Meta()
		width := around.MaxTime - around.MinTime
		begin := around.MinTime - width + b.random.Int64N(3*width/2)
		var ms []*labels.Matcher
		for range b.random.IntN(3) {
			name := pickOne(b.random, "__name__", "foo", "bar", "series")
			text := pickOne(b.random, "", ".*", ".+", "m", "kept|received", "ba.|", "meh", "3", "[1-4].*")
			ms = append(ms, labels.MustNewMatcher(labels.MatchType(b.random.IntN(4)), name, text))
		}
		b.matched += min(b.compareSamples(step, begin, begin+width+b.random.Int64N(width), ms...), 1)
		// Each block has a series that matches.
		b.compareSamples(step, 0, k.Now().UnixMilli(), labels.MustNewMatcher(labels.MatchRegexp, "bar", "2|"), labels.MustNewMatcher(labels.MatchRegexp, "series", "2|"))
	}
}

func pickOne[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func (b *comparedBucket) read(begin, end int64, ms ...*labels.Matcher) []string {
	q, err := remote.ToQuery(begin, end, ms, nil)
	require.NoError(b.t, err)
	return readWithClient(b.t, b.member.api.Tenant("a"), pickOne(b.random, responseTypes...), q)
}

// eachSampleLine calls f with the series and time, and with the value, of each sample in a result of seriesLines.
func eachSampleLine(lines []string, f func(key, text string)) {
	var series string
	for _, line := range lines {
		at, text, _ := strings.Cut(line, " ")
		if line[0] == '{' {
			series = line
		} else {
			f(series+at, text)
		}
	}
}

// compareSamples expects the greatest of the original blocks' values, and returns the number of samples.
func (b *comparedBucket) compareSamples(step string, begin, end int64, ms ...*labels.Matcher) int {
	ms = append(ms, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "conflict"))
	want, got := map[string]string{}, map[string]string{}
	for _, block := range b.originals {
		q, err := promtsdb.NewBlockQuerier(block, begin, end)
		require.NoError(b.t, err)
		defer q.Close()
		lines := seriesLines(b.t, q.Select(b.t.Context(), false, nil, slices.Clone(ms)...))
		eachSampleLine(lines, func(key, text string) { want[key] = max(want[key], text) })
	}
	eachSampleLine(b.read(begin, end, ms...), func(key, text string) { got[key] += text })
	require.Equal(b.t, want, got, "%s: %v from %d to %d", step, ms, begin, end)
	return len(want)
}

// compareAll compares all samples, and checks the metric names.
func (b *comparedBucket) compareAll(step string) {
	end := b.shared.Now().UnixMilli()
	b.compare(step)
	b.compareSamples(step, 0, end)
	conflicts := b.read(0, end, labels.MustNewMatcher(labels.MatchEqual, "__name__", "conflict"))
	if b.conflicts == nil {
		b.conflicts = conflicts
	}
	require.NotEmpty(b.t, conflicts)
	require.Equal(b.t, b.conflicts, conflicts, step)
	var names []string
	data := ask(b.t, b.member.api.Tenant("a"), "label/__name__/values", "start=0").requireComplete(b.t)
	require.NoError(b.t, json.Unmarshal([]byte(data), &names))
	require.Subset(b.t, names, []string{"conflict", "kept", "m", "received"}, step)
}

func TestRandomQueriesEqualPrometheusAtEachStepOfACompaction(t *testing.T) {
	testkit.Long(t)
	ctx, k := t.Context(), newTestBucket(t)
	now := base.AddDate(30, 0, 0) // after the samples of any release
	k.Now = func() time.Time { return now }
	k.inventory.Header.ListedMs = now.UnixMilli()
	cluster := k.readers(3, k.Bucket, 1<<30, func(c *Config) { c.Now = k.Now })
	key := cluster.AddTenant("a")
	of := rewrite.Erasure{Bucket: "b", Target: layout.ImportTarget{Cluster: ownCluster, Tenant: "a", Incarnation: key.Incarnation, Labels: k.inventory.Header.Labels}}
	require.NoError(t, k.Bucket.Upload(ctx, "muster/identity/b.txt", strings.NewReader("")))

	b := &comparedBucket{Bucket: k.Bucket, t: t, shared: k, member: cluster.members[0], random: rand.New(rand.NewPCG(1, 0))}
	dirs := realBlocks(t)
	for _, firstHour := range []int64{0, 0, 1, 7, 8} {
		dirs = append(dirs, overlappingBlock(t, b.random, firstHour))
	}
	for _, dir := range dirs {
		k.record(key, apitest.Block{ID: b.add(dir)})
	}
	foreign := b.add(overlappingBlock(t, b.random, 1))
	b.compareAll("before the compaction")

	c := rewrite.Compactor{Rewriter: rewrite.Rewriter{
		Bucket: b, Dir: t.TempDir(), Notef: func(string, ...any) {}, Confirm: func(context.Context, rewrite.Erasure) error { return nil },
		Now: func() time.Time { return time.UnixMilli(k.inventory.Header.ListedMs).Add(-2 * oneDay) },
	}}
	for _, maxBytes := range []int64{0, 1 << 30} { // windows of 8 hours, and then of 14 days
		jobs := compaction.Planner{Tenant: "a", Incarnation: key.Incarnation, NowMs: now.UnixMilli(), MaxBytes: maxBytes}.Plan(k.Latest())
		require.NotEmpty(t, jobs)
		for _, job := range jobs {
			require.NoError(t, c.Compact(ctx, of, job.Inputs))
		}
		b.compareAll("after a compaction")
	}

	n := &listing.Inventory{Bucket: k.Bucket, Uploads: k.inventory.Uploads, Header: k.inventory.Header}
	require.NoError(t, errors.Join(n.List(ctx), n.Count(ctx)))
	sweeper := listing.Sweeper{Purger: &listing.Purger{Bucket: b, Uploads: n.Uploads, Inventory: n}, Now: k.Now, IsWanted: func(*catalogue.Block) bool { return true }}
	require.Empty(t, sweeper.Sweep(ctx).Failures)
	b.compareAll("after the cleanup")
	for _, block := range b.originals {
		id := block.Meta().ULID
		require.Equal(t, id == foreign, k.Latest().Find("a", id) != nil, block.Dir())
	}
	require.Greater(t, b.matched, len(b.catalogues)/2)
	t.Logf("%d steps, %d random queries with samples", len(b.catalogues), b.matched)
}
