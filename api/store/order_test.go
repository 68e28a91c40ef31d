package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// TestTheStreamMatchesSortingEverything compares the responses to random requests, with shards,
// limits and batches, against a reference that sorts all series.
func TestTheStreamMatchesSortingEverything(t *testing.T) {
	testkit.Long(t)
	b := newTestServer(t)
	round := 0
	rapid.Check(t, func(rt *rapid.T) {
		round++
		names := []string{"a", "q", "rb", "receive_replicb", "s", "tenant_ic", "u", "z"}
		if rapid.Bool().Draw(rt, "inside") {
			names = append(names, "receive_replica", "tenant_id", "exported_receive_replica", "exported_tenant_id", "exported_exported_tenant_id")
		}
		req := everything(matcher(storepb.LabelMatcher_RE, "tenant_id", fmt.Sprintf("t%d-.*", round)))
		req.WithoutReplicaLabels = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"receive_replica", "tenant_id", "exported_tenant_id", "q", "z", "none"}), 0, 3, rapid.ID[string]).Draw(rt, "without")
		for range rapid.IntRange(0, 2).Draw(rt, "matchers") {
			typ := storepb.LabelMatcher_Type(rapid.IntRange(0, 3).Draw(rt, "type"))
			req.Matchers = append(req.Matchers, matcher(typ, rapid.SampledFrom(names).Draw(rt, "matched"), rapid.SampledFrom([]string{"", "1", "1|"}).Draw(rt, "pattern")))
		}
		req.ResponseBatchSize = rapid.Int64Range(0, 5).Draw(rt, "batch")
		req.SkipChunks = rapid.Bool().Draw(rt, "skip")
		if rapid.Bool().Draw(rt, "sharded") {
			req.ShardInfo = &storepb.ShardInfo{TotalShards: rapid.Int64Range(1, 3).Draw(rt, "total"), By: rapid.Bool().Draw(rt, "by")}
			req.ShardInfo.ShardIndex = rapid.Int64Range(0, req.ShardInfo.TotalShards-1).Draw(rt, "index")
			req.ShardInfo.Labels = rapid.SliceOfNDistinct(rapid.SampledFrom(append(names, "__name__")), 0, 3, rapid.ID[string]).Draw(rt, "labels")
		}
		var sorted []expected
		for i := range rapid.IntRange(1, 3).Draw(rt, "tenants") {
			key := b.AddTenant(fmt.Sprintf("t%d-%d", round, i))
			sorted = append(sorted, fill(rt, b, key, names, req)...)
		}
		want := map[string][]string{}
		for _, e := range sorted {
			want[e.labels.String()] = append(want[e.labels.String()], e.samples(req.SkipChunks)...)
		}
		lines := b.mustSeries(req).lines(rt)
		require.True(rt, slices.IsSortedFunc(b.mustSeries(req).series, func(a, b *storepb.Series) int {
			return labels.Compare(labelsOf(a.Labels), labelsOf(b.Labels))
		}), "not sorted: %v", lines)
		// Series that end up with identical labels may be merged, with their chunks in any order.
		got := map[string][]string{}
		for _, line := range lines {
			ls, samples, _ := strings.Cut(line, "}")
			got[ls+"}"] = append(got[ls+"}"], strings.Fields(samples)...)
		}
		for _, all := range []map[string][]string{want, got} {
			for _, samples := range all {
				slices.Sort(samples)
			}
		}
		require.Equal(rt, want, got)
		if len(want) > 0 {
			req.Limit = rapid.Int64Range(1, int64(len(want))).Draw(rt, "limit")
			require.Len(rt, b.mustSeries(req).series, int(req.Limit))
		}
	})
}

type expected struct {
	labels labels.Labels
	time   int64
}

func (e expected) samples(skip bool) []string {
	if skip {
		return nil
	}
	return []string{fmt.Sprintf("%d=%d", e.time, e.time)}
}

// fill writes random series for a tenant and returns the series that the request should return.
func fill(rt *rapid.T, b *testServer, key tsdb.Key, names []string, req *storepb.SeriesRequest) []expected {
	seen := map[string]bool{}
	var points []point
	var out []expected
	for i := range rapid.IntRange(0, 12).Draw(rt, "series") {
		set := map[string]string{"__name__": rapid.SampledFrom([]string{"m", "n"}).Draw(rt, "name")}
		for _, n := range rapid.SliceOfNDistinct(rapid.SampledFrom(names), 0, 4, rapid.ID[string]).Draw(rt, "names") {
			set[n] = rapid.SampledFrom([]string{"1", "2"}).Draw(rt, "value")
		}
		ls := labels.FromMap(set)
		if seen[ls.String()] {
			continue
		}
		seen[ls.String()] = true
		points = append(points, at(ls, int64(i+1)))

		addExternal(set, "tenant_id", key.Tenant)
		addExternal(set, "receive_replica", "n1")
		if !matchesAll(rt, set, req.Matchers) {
			continue
		}
		for _, n := range req.WithoutReplicaLabels {
			delete(set, n)
		}
		final := labels.FromMap(set)
		if inShard(final, req.ShardInfo) {
			out = append(out, expected{final, int64(i + 1)})
		}
	}
	b.write(key, points...)
	return out
}

// addExternal sets an external label, and renames any existing label of that name to the next free
// exported_ name.
func addExternal(set map[string]string, name, value string) {
	if own := set[name]; own != "" {
		free := "exported_" + name
		for set[free] != "" {
			free = "exported_" + free
		}
		set[free] = own
	}
	set[name] = value
}

func matchesAll(rt *rapid.T, set map[string]string, ms []*storepb.LabelMatcher) bool {
	all, err := budget.ParseMatchers(nil, ms, matchTypes)
	require.NoError(rt, err)
	return !slices.ContainsFunc(all, func(m *labels.Matcher) bool { return !m.Matches(set[m.Name]) })
}

func inShard(ls labels.Labels, info *storepb.ShardInfo) bool {
	if info == nil {
		return true
	}
	text := ""
	ls.Range(func(l labels.Label) {
		if slices.Contains(info.Labels, l.Name) == info.By {
			text += l.Name + "\xff" + l.Value + "\xff"
		}
	})
	return int64(xxhash.Sum64String(text)%uint64(info.TotalShards)) == info.ShardIndex
}
