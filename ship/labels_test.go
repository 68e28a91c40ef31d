package ship_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// WriteOwn writes a block with the given series. The i-th series has the values 1000*i, 1000*i+1, and so
// on.
func WriteOwn(tb testing.TB, dir string, all ...labels.Labels) ulid.ULID {
	tb.Helper()
	return shiptest.WriteSeries(tb, dir, 0, all, func(i, j int) float64 { return float64(1000*i + j) })
}

// opened reads a block like a Store Gateway, ignoring external labels. It returns the series in
// index order, each with its first value and its sample count.
func opened(tb testing.TB, dir string) (all []string) {
	tb.Helper()
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	shiptest.Must(tb, err)
	defer func() { shiptest.Must(tb, block.Close()) }()
	q, err := promtsdb.NewBlockQuerier(block, block.MinTime(), block.MaxTime())
	shiptest.Must(tb, err)
	defer func() { shiptest.Must(tb, q.Close()) }()
	set := q.Select(tb.Context(), false, nil, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", ""))
	last := labels.EmptyLabels()
	for set.Next() {
		ls := set.At().Labels()
		if labels.Compare(last, ls) >= 0 {
			tb.Errorf("%s comes before %s", last, ls)
		}
		last = ls.Copy()
		it := set.At().Iterator(nil)
		n, first := 0, 0.0
		for ; it.Next() != chunkenc.ValNone; n++ {
			_, v := it.At()
			if n == 0 {
				first = v
			}
		}
		shiptest.Must(tb, it.Err())
		all = append(all, fmt.Sprintf("%s %g %d", ls, first, n))
	}
	shiptest.Must(tb, set.Err())
	return all
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestLabelsOfTheTenantAreRenamedInTheBucket(t *testing.T) {
	b := shiptest.NewBed(t, "shop")
	dir := b.Sources[0].Dir
	id := WriteOwn(t, dir,
		labels.FromStrings("__name__", "orders", "tenant_id", "acme"),
		labels.FromStrings("__name__", "orders", "tenant_id", "globex"),
		labels.FromStrings("__name__", "orders", "exported_tenant_id", "hub", "tenant_id", "initech"),
		labels.FromStrings("__name__", "orders", "receive_replica", "west", "zone", "z"),
		labels.FromStrings("__name__", "orders", "job", "j"),
		labels.FromStrings("__name__", "zero"))
	before := opened(t, filepath.Join(dir, id.String()))
	if n := b.Sync(t); n != 1 || !b.IsShipped(0, id) {
		t.Fatalf("uploaded %d blocks", n)
	}
	wantLines(t, opened(t, shiptest.OnlyBlock(t, b.Root)),
		`{__name__="orders", exported_exported_tenant_id="initech", exported_tenant_id="hub"} 2000 240`,
		`{__name__="orders", exported_receive_replica="west", zone="z"} 3000 240`,
		`{__name__="orders", exported_tenant_id="acme"} 0 240`,
		`{__name__="orders", exported_tenant_id="globex"} 1000 240`,
		`{__name__="orders", job="j"} 4000 240`,
		`{__name__="zero"} 5000 240`)
	wantLines(t, opened(t, filepath.Join(dir, id.String())), before...)
	onlyBlocks(t, dir)
	b.Restart(t)
	if n := b.Sync(t); n != 0 {
		t.Error("shipped again")
	}
}

// onlyBlocks asserts that a tenant's directory contains nothing but blocks.
func onlyBlocks(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	shiptest.Must(t, err)
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err != nil {
			t.Errorf("left behind: %s", e.Name())
		}
	}
}

// Series that have equal labels after renaming stay distinct, in blocks of different forms.
func TestOneSeriesUnderTwoNames(t *testing.T) {
	all := []labels.Labels{
		labels.FromStrings("__name__", "m", "tenant_id", "x"),
		labels.FromStrings("__name__", "m", "exported_tenant_id", "x"),
		labels.FromStrings("__name__", "n", "exported_tenant_id", "1", "tenant_id", "2"),
		labels.FromStrings("__name__", "n", "exported_exported_tenant_id", "2", "tenant_id", "1"),
	}
	b := newFormBed(t, all...)
	b.Sync(t)
	requireWritten(b, all...)
}

// Every combination of the test labels is renamed and sorted correctly in the uploaded blocks.
func TestEveryMixOfLabels(t *testing.T) {
	testkit.Long(t)
	names := []string{"a", "exported_receive_replica", "exported_tenant_id", "f", "receive_replica", "tenant_id", "z"}
	var all []labels.Labels
	want := map[string]bool{}
	for mix := range 2 << len(names) {
		set := map[string]string{"__name__": fmt.Sprint("m", mix>>len(names))}
		for i, name := range names {
			if mix>>i&1 == 1 {
				set[name] = fmt.Sprint(i)
			}
		}
		all = append(all, labels.FromMap(set))
		for _, name := range []string{"receive_replica", "tenant_id"} {
			if v, ok := set[name]; ok {
				delete(set, name)
				for name = "exported_" + name; set[name] != ""; name = "exported_" + name {
				}
				set[name] = v
			}
		}
		want[labels.FromMap(set).String()] = true
	}
	b := shiptest.NewBed(t, "shop")
	WriteOwn(t, b.Sources[0].Dir, all...)
	b.Sync(t)
	var got []string
	for _, id := range shiptest.BlocksOf(t, b.Root) {
		got = append(got, opened(t, filepath.Join(b.Root, id.String()))...)
	}
	if len(got) != len(want) || len(got) != len(all) {
		t.Errorf("%d series of %d, want %d", len(got), len(all), len(want))
	}
	for _, line := range got {
		if ls, _, _ := strings.Cut(line, "} "); !want[ls+"}"] || !strings.HasSuffix(line, " 240") {
			t.Errorf("%s is not wanted", line)
		}
	}
}

// A crash of an older release leaves a relabeled copy behind, and the original block may be archived or removed before
// the next scan.
func TestCopiesThatACrashLeftAreRemoved(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	src := b.Sources[0]
	id := shiptest.WriteBlock(t, src.Dir, 0, 1)
	archiveBlock(t, src, id)
	gone := ulid.MustNew(1, nil).String()
	var left []string
	for _, copied := range []string{filepath.Join(src.Dir, id.String()), filepath.Join(archiveOf(src), gone+".0.7200000")} {
		left = append(left, copied+".tmp-for-upload")
		shiptest.Must(t, os.MkdirAll(filepath.Join(left[len(left)-1], layout.ChunksName), 0o700))
	}
	b.Sync(t)
	for _, dir := range left {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is left (%v)", filepath.Base(dir), err)
		}
	}
}
