package exported

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestARenamedLabelTakesTheNextFreeName(t *testing.T) {
	for stored, want := range map[string]string{
		`{}`:               `{}`,
		`{job="a"}`:        `{job="a"}`,
		`{tenant_id="x"}`:  `{exported_tenant_id="x"}`,
		`{exported_t="y"}`: `{exported_t="y"}`,
		`{exported_tenant_id="y", tenant_id="x"}`:                                `{exported_exported_tenant_id="x", exported_tenant_id="y"}`,
		`{replica="r", tenant_id="x"}`:                                           `{exported_replica="r", exported_tenant_id="x"}`,
		`{exported_exported_tenant_id="z", tenant_id="x"}`:                       `{exported_exported_tenant_id="z", exported_tenant_id="x"}`,
		`{exported_exported_tenant_id="z", exported_tenant_id="y"}`:              `{exported_exported_tenant_id="z", exported_tenant_id="y"}`,
		`{exported_exported_replica="z", exported_replica="y", replica="x"}`:     `{exported_exported_exported_replica="x", exported_exported_replica="z", exported_replica="y"}`,
		`{exported_exported_tenant_id="x", exported_replica="y", tenant_id="r"}`: `{exported_exported_tenant_id="x", exported_replica="y", exported_tenant_id="r"}`,
	} {
		require.Equal(t, want, shown(Names{"replica", "tenant_id"}, parse(stored)).String())
	}
	require.Equal(t, `{exported_exported_a="1", exported_exported_exported_a="2"}`,
		shown(Names{"a", "exported_a"}, labels.FromStrings("a", "1", "exported_a", "2")).String(), "one added label has the other's next name")
}

func parse(text string) labels.Labels {
	out := map[string]string{}
	for l := range strings.SplitSeq(strings.Trim(text, "{}"), ", ") {
		if name, value, ok := strings.Cut(l, "="); ok {
			out[name] = strings.Trim(value, `"`)
		}
	}
	return labels.FromMap(out)
}

func shown(n Names, ls labels.Labels) labels.Labels {
	b := labels.NewBuilder(ls)
	n.Rename(b)
	return b.Labels()
}

// family draws a random label name: r, t or job, with up to three exported_ prefixes.
func family(rt *rapid.T) string {
	return strings.Repeat(prefix, rapid.IntRange(0, 3).Draw(rt, "depth")) + rapid.SampledFrom([]string{"r", "t", "job"}).Draw(rt, "of")
}

func drawSeries(rt *rapid.T) []labels.Labels {
	var out []labels.Labels
	for range rapid.IntRange(1, 30).Draw(rt, "series") {
		set := map[string]string{"__name__": rapid.SampledFrom([]string{"m", "n"}).Draw(rt, "metric")}
		for range rapid.IntRange(0, 6).Draw(rt, "labels") {
			set[family(rt)] = rapid.SampledFrom([]string{"1", "2"}).Draw(rt, "value")
		}
		out = append(out, labels.FromMap(set))
	}
	slices.SortFunc(out, labels.Compare)
	return slices.CompactFunc(out, labels.Equal)
}

func matches(ms []*labels.Matcher, ls labels.Labels) bool {
	return !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
}

// The matchers that Split returns for stored labels must select the same series as the original
// matchers do on the renamed labels.
func TestSplitFindsTheShownSeries(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.SampledFrom([]Names{{"r", "t"}, {"t"}, {"exported_t", "t"}, {"t", "exported_t"}}).Draw(rt, "names")
		var ms []*labels.Matcher
		for range rapid.IntRange(0, 4).Draw(rt, "matchers") {
			name := family(rt)
			if slices.Contains(n, name) {
				continue // matchers on labels that muster adds are evaluated elsewhere
			}
			typ := rapid.SampledFrom([]labels.MatchType{labels.MatchEqual, labels.MatchNotEqual, labels.MatchRegexp, labels.MatchNotRegexp}).Draw(rt, "type")
			ms = append(ms, labels.MustNewMatcher(typ, name, rapid.SampledFrom([]string{"", "1", "2", "1|", ".+", ".*"}).Draw(rt, "value")))
		}
		label := family(rt)
		if slices.Contains(n, label) {
			label = ""
		}
		parts := n.Split(ms, label)
		for _, ls := range drawSeries(rt) {
			want := shown(n, ls)
			found := 0
			for _, p := range parts {
				if matches(p.Matchers, ls) {
					found++
					require.Equal(rt, want.Get(label), ls.Get(p.Label), "%s of %s", label, ls)
				}
			}
			require.Equal(rt, matches(ms, want), found == 1, "%v: %s, shown as %s, is in %d parts of %v", ms, ls, want, found, parts)
			require.LessOrEqual(rt, found, 1)
		}
	})
}

func TestListIsTheNamesThatAreShown(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		n := rapid.SampledFrom([]Names{{"r", "t"}, {"t"}}).Draw(rt, "names")
		all := drawSeries(rt)
		stored, want := map[string]bool{}, map[string]bool{}
		for _, ls := range all {
			ls.Range(func(l labels.Label) { stored[l.Name] = true })
			shown(n, ls).Range(func(l labels.Label) { want[l.Name] = true })
		}
		got, err := n.List(keys(stored), func(names ...string) (bool, error) {
			return slices.ContainsFunc(all, func(ls labels.Labels) bool { return matches(Having(names...), ls) }), nil
		})
		require.NoError(rt, err)
		slices.Sort(got)
		require.Equal(rt, keys(want), got)
	})
}

func keys(set map[string]bool) []string {
	out := make([]string, 0, len(set))
	for k := range set {
		out = append(out, k)
	}
	slices.Sort(out)
	return out
}

// list is a ChunkSeriesSet whose series have labels but no chunks.
type list struct {
	storage.ChunkSeriesSet
	all []labels.Labels
	at  int
}

func (l *list) Next() bool              { l.at++; return l.at <= len(l.all) }
func (l *list) At() storage.ChunkSeries { return &storage.ChunkSeriesEntry{Lset: l.all[l.at-1]} }
func (l *list) Err() error              { return nil }

func TestSortedIsTheOrderOfTheShownLabels(t *testing.T) {
	n := Names{"r", "t"}
	rapid.Check(t, func(rt *rapid.T) {
		all := slices.DeleteFunc(drawSeries(rt), func(ls labels.Labels) bool { return !ls.Has("r") && !ls.Has("t") })
		var want []string
		for _, ls := range all {
			want = append(want, shown(n, ls).String())
		}
		set := Sorted(context.Background(), &list{all: all}, n.Least(), func(ls labels.Labels) labels.Labels { return shown(n, ls) }, nil)
		var got []string
		last := labels.EmptyLabels()
		for set.Next() {
			ls := set.At().Labels()
			require.LessOrEqual(rt, labels.Compare(last, ls), 0, "%s before %s", last, ls)
			last = ls
			got = append(got, ls.String())
		}
		require.NoError(rt, set.Err())
		slices.Sort(got)
		slices.Sort(want)
		require.Equal(rt, want, got)
	})
}

func TestSortedHoldsOneMetricAtATime(t *testing.T) {
	var all []labels.Labels
	for metric := range 100 {
		for i := range 3 {
			all = append(all, labels.FromStrings("__name__", fmt.Sprintf("m%02d", metric), "tenant_id", fmt.Sprint(i)))
		}
	}
	n := Names{"tenant_id"}
	set := Sorted(t.Context(), &list{all: all}, n.Least(), func(ls labels.Labels) labels.Labels { return shown(n, ls) }, nil)
	for range all {
		require.True(t, set.Next())
		require.LessOrEqual(t, len(set.(*sorted).group), 2)
	}
	require.False(t, set.Next())
}
