package reader

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// copyFormat1Block copies the block with index format 1 from the test data of the Prometheus module.
func copyFormat1Block(t *testing.T, bucket string) ulid.ULID {
	module, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "github.com/prometheus/prometheus").Output()
	require.NoError(t, err)
	from := filepath.Join(strings.TrimSpace(string(module)), "tsdb/testdata/index_format_v1")
	var meta struct{ ULID ulid.ULID }
	require.NoError(t, json.Unmarshal(readFile(t, from+"/meta.json"), &meta))
	require.NoError(t, os.CopyFS(filepath.Join(bucket, meta.ULID.String()), os.DirFS(from)))
	return meta.ULID
}

func readFile(t *testing.T, path string) []byte {
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return data
}

// addThanosSection adds the given fields to a block's meta.json.
func addThanosSection(t *testing.T, bucket string, id ulid.ULID, fields string) {
	path := filepath.Join(bucket, id.String(), "meta.json")
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, `{"thanos": {%s}, %s`, fields, readFile(t, path)[1:]), 0o600))
}

func TestRandomQueriesEqualPrometheus(t *testing.T) {
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 0))
	names := []string{"__name__", "foo", "bar", "other"}
	values := []string{"", ".*", ".+", "m1", "m[2-4]", "bar", "ba.|", "meh|baz", "7", "1|30|999|2400", "1.*"}
	c := newTestCache(t, dir, ample)
	for _, id := range []ulid.ULID{writeBlock(t, dir, 2500), copyFormat1Block(t, dir)} {
		prometheus, matched := c.inPrometheus(id), 0
		for range testkit.Cases(60, 300) {
			q := c.query(id)
			for range random.IntN(4) {
				q.Matchers = append(q.Matchers, labels.MustNewMatcher(labels.MatchType(random.IntN(4)), names[random.IntN(len(names))], values[random.IntN(len(values))]))
			}
			name := names[random.IntN(len(names))]
			want, _, err := prometheus.LabelValues(t.Context(), name, nil, slices.Clone(q.Matchers)...)
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(want), fmt.Sprint(c.labels(q, name)), "%s in %v", name, q.Matchers)
			want, _, err = prometheus.LabelNames(t.Context(), nil, slices.Clone(q.Matchers)...)
			require.NoError(t, err)
			require.ElementsMatch(t, want, c.labels(q, ""), "%v", q.Matchers)

			c.Shrink(random.Int64N(2) << 30)
			begin := random.Int64N(2) * random.Int64N(300)
			q.Period = ring.Period{Begin: begin, End: begin + random.Int64N(200)}
			got, err := c.series(t.Context(), q)
			require.NoError(t, err)
			require.Equal(t, expected(t, prometheus, q), got, "%v in %v", q.Matchers, q.Period)
			matched += len(got)
		}
		require.True(t, matched > 0 || testing.Short())
	}
}

func TestExternalLabelsReplaceTheLabelsOfASeries(t *testing.T) {
	dir := t.TempDir()
	id, c := writeBlock(t, dir, 8), newTestCache(t, dir, ample)
	addThanosSection(t, dir, id, `"labels": {"foo": "outer", "site": "ams", "tenant": "a"}`)
	q := c.query(id)
	q.Omit = []string{"tenant", "bar"}
	require.Equal(t, []string{"__name__", "foo", "site"}, c.labels(q, ""))
	require.Equal(t, []string{"outer"}, c.labels(q, "foo"))
	require.Empty(t, c.labels(q, "bar"))
	for pair, want := range map[[2]string]int{{"foo", "outer"}: 8, {"foo", "baz"}: 0, {"site", ""}: 0, {"tenant", "a"}: 0, {"bar", ""}: 8} {
		q.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, pair[0], pair[1])}
		got, err := c.series(t.Context(), q)
		require.NoError(t, err)
		require.Len(t, got, want, "%v", pair)
		for _, one := range got {
			require.Regexp(t, `^{__name__="m.", foo="outer", site="ams"}`, one)
		}
	}
}

func TestDamageNeverGivesAWrongResult(t *testing.T) {
	testkit.Long(t)
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 0))
	id, c := writeBlock(t, dir, 40), newTestCache(t, dir, ample)
	paths := []string{filepath.Join(dir, id.String(), "index"), filepath.Join(dir, id.String(), "chunks/000001")}
	addThanosSection(t, dir, id, fmt.Sprintf(`"files": [{"rel_path": "chunks/000001", "size_bytes": %d}]`, len(readFile(t, paths[1]))))
	q := c.query(id)
	q.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchNotRegexp, "bar", "1.*"), labels.MustNewMatcher(labels.MatchRegexp, "__name__", "m.")}
	want := expected(t, c.inPrometheus(id), q)
	flip := func(data []byte, at int) []byte {
		data[at] ^= 1 << random.IntN(8)
		return data
	}
	zero := func(data []byte, at int) []byte {
		clear(data[at:min(at+64, len(data))])
		return data
	}
	truncate := func(data []byte, at int) []byte { return data[:at] }
	for _, damage := range []func([]byte, int) []byte{flip, zero, truncate} {
		failures := 0
		for i := range 200 {
			path := paths[i%2]
			sound := readFile(t, path)
			require.NoError(t, os.WriteFile(path, damage(bytes.Clone(sound), random.IntN(len(sound))), 0o600))
			c.Close()
			got, err := c.series(t.Context(), q)
			require.NoError(t, os.WriteFile(path, sound, 0o600))
			if err != nil {
				failures++
				require.ErrorIs(t, err, ErrDamaged)
				require.ErrorContains(t, err, id.String())
				require.Subset(t, want, got)
				got, err = c.series(t.Context(), q)
				require.NoError(t, err, "the block has been restored")
			}
			require.Equal(t, want, got)
		}
		require.Greater(t, failures, 50)
	}
}

func TestPagesAreFetchedOnceUnlessTheirCopyIsDamaged(t *testing.T) {
	dir := t.TempDir()
	id, c := writeBlock(t, dir, 2500), newTestCache(t, dir, ample)
	q := c.query(id)
	requests := func() float64 {
		before := testutil.ToFloat64(c.sent)
		got, err := c.series(t.Context(), q)
		require.NoError(t, err)
		require.Equal(t, expected(t, c.inPrometheus(id), q), got)
		return testutil.ToFloat64(c.sent) - before
	}
	q.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "bar", "1234")}
	require.LessOrEqual(t, requests(), 9.0)
	oneSeries := c.Bytes()
	q.Matchers = nil
	require.Positive(t, requests())
	require.Zero(t, requests())
	require.Less(t, oneSeries, c.Bytes()/4)

	_, err := c.files[fileKey{keyOf(q.Block), "chunks/000003", false}].local.WriteAt([]byte("damage"), 5000)
	require.NoError(t, err)
	require.Positive(t, requests())

	c.Retain(catalogue.New(catalogue.Header{}, []catalogue.Block{*q.Block}))
	require.Positive(t, c.Bytes())
	q.Block.Marked = true
	c.Retain(catalogue.New(catalogue.Header{}, []catalogue.Block{*q.Block}))
	require.Zero(t, c.Bytes())
}

func TestConcurrentReadsFitACacheThatIsSmallerThanOneBlock(t *testing.T) {
	dir := t.TempDir()
	ids := []ulid.ULID{writeBlock(t, dir, 2500), writeBlock(t, dir, 2400), writeBlock(t, dir, 2300)}
	for _, limits := range []Usage{{400 << 10, ample.Heap, ample.Files}, {ample.Disk, 16 << 10, ample.Files}, {ample.Disk, ample.Heap, 3}} {
		c := newTestCache(t, dir, limits)
		var reads errgroup.Group
		for _, id := range ids {
			q := c.query(id)
			want := expected(t, c.inPrometheus(id), q)
			for range 3 {
				reads.Go(func() error {
					got, err := c.series(t.Context(), q)
					if err == nil && !slices.Equal(want, got) {
						return errors.New("wrong result")
					}
					return err
				})
			}
		}
		require.NoError(t, reads.Wait(), "%+v", limits)
		require.Equal(t, c.used.Heap, c.HeapBytes())
	}
}

func TestAReadThatCannotFitNamesTheLimit(t *testing.T) {
	dir := t.TempDir()
	id := writeBlock(t, dir, 2500)
	for advice, change := range map[string]func(*Config){
		"--bucket.cache-size": func(c *Config) { c.Limits.Disk = 2 * pageBytes },
		"--memory-budget":     func(c *Config) { c.Limits.Heap = 1000 },
		"open files":          func(c *Config) { c.Limits.Files = 1 },
		"no space":            func(c *Config) { c.HasSpace = func(int64) bool { return false } },
	} {
		c := newTestCache(t, dir, ample)
		change(&c.cfg)
		_, err := c.series(t.Context(), c.query(id))
		require.Equal(t, advice != "no space", errors.Is(err, ErrFull), "another node may have disk space")
		require.NotErrorIs(t, err, ErrDamaged)
		require.ErrorContains(t, err, advice)
	}
}
