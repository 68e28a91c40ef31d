package prom

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func requireValue(t *testing.T, m *member, tenant, expr string, want int) {
	t.Helper()
	require.Contains(t, m.query(tenant, expr+" or vector(0)").requireComplete(t), fmt.Sprintf(`,"%d"]`, want), expr)
}

func listed(t *testing.T, m *member, tenant, path, selector string) string {
	t.Helper()
	form := ""
	if selector != "" {
		form = "match[]=" + url.QueryEscape(selector)
	}
	return ask(t, m.api.Tenant(tenant), path, form).requireComplete(t)
}

const countAll = "sum(count_over_time(m[200d]))"

func TestTheBucketAndTheMembersGiveEachSampleOnce(t *testing.T) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
			c := chunkenc.NewHistogramChunk()
			app, _ := c.Appender()
			_, _, _, err := app.AppendHistogram(nil, 0, ms(30*oneDay), tsdbutil.GenerateTestHistogram(0), true)
			require.NoError(t, err)
			histogram := apitest.BlockSeries{Labels: labels.FromStrings("__name__", "h"), Chunk: chunks.Meta{MinTime: ms(30 * oneDay), MaxTime: ms(30 * oneDay), Chunk: c}}
			g := apitest.NewGateway(t,
				blockOf("a", "n1", seriesAt("job x", 20*oneDay, 16*oneDay, 14*oneDay), seriesAt("gone y", 20*oneDay), histogram),
				blockOf("a", "n2", seriesAt("job x", 20*oneDay, 18*oneDay, 14*oneDay)),
				blockOf("a", "imported", seriesAt("job x", 150*oneDay)))
			b := newCluster(t, nodes, g)
			// The sample of 17 days ago is late, and not in the bucket yet.
			b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m", "job", "x"), sample{ms(17 * oneDay), 1}, sample{ms(14 * oneDay), 1}, sample{ms(time.Minute), 1})
			for _, m := range b.members {
				requireValue(t, m, "a", countAll, 8)
			}
			m := b.members[0]
			requireValue(t, m, "a", "sum(histogram_count(last_over_time(h[40d])))", int(tsdbutil.GenerateTestHistogram(0).Count))
			require.JSONEq(t, `["__name__","gone","job"]`, listed(t, m, "a", "labels", ""))
			require.JSONEq(t, `["h","m"]`, listed(t, m, "a", "label/__name__/values", ""))
			require.JSONEq(t, `[{"__name__":"m","gone":"y"},{"__name__":"m","job":"x"}]`, listed(t, m, "a", "series", "m"))
			info := m.query("a", countAll).Infos[0]
			require.Contains(t, info, "also read from the bucket")
			require.Equal(t, m.api.cfg.History.HasGateways(), strings.Contains(info, "through a Store Gateway"))

			for _, other := range b.members[1:] {
				other.Stop()
			}
			require.Contains(t, m.query("a", "m offset 17d").requireIncomplete(t), "not answer", "the late sample is on the members only")
		})
	}
}

func TestNoMatcherReachesAnotherTenant(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		old := 20 * oneDay
		g := apitest.NewGateway(t,
			blockOf("a", "n1", seriesAt("job x", old), seriesAt("exported_tenant_id b", old), seriesAt("exported_tenant_id own", old), seriesAt("exported_exported_tenant_id c exported_tenant_id d", old)),
			blockOf("b", "n1", seriesAt("secret 1", old)),
			blockOf("", "n1", seriesAt("secret 2 tenant_id a", old)))
		b := newCluster(t, 3, g)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "m", "exported_tenant_id", "own"), sample{ms(time.Minute), 1})
		b.write(key, labels.FromStrings("__name__", "m", "tenant_id", "b"), sample{ms(time.Minute), 1})
		b.AddTenant("b")
		m := b.members[0]
		for selector, want := range map[string]int{
			`m`: 4, `{tenant_id="b"}`: 1, `{tenant_id="a"}`: 0, `{tenant_id=~".+"}`: 2, `m{tenant_id=""}`: 2, `m{tenant_id!="b"}`: 3, `{secret!=""}`: 0,
			`{receive_replica="n1"}`: 0, `m{receive_replica=""}`: 4, `{exported_tenant_id="own"}`: 1, `{exported_tenant_id="b"}`: 0, `{exported_tenant_id="d",tenant_id="c"}`: 1,
		} {
			requireValue(t, m, "a", "count(count_over_time("+selector+"[30d]))", want)
		}
		require.JSONEq(t, `["__name__","exported_tenant_id","job","tenant_id"]`, listed(t, m, "a", "labels", ""))
		require.JSONEq(t, `["b","c"]`, listed(t, m, "a", "label/tenant_id/values", ""))
		require.JSONEq(t, `[]`, listed(t, m, "a", "label/secret/values", ""))
		require.JSONEq(t, `[]`, listed(t, m, "a", "label/receive_replica/values", ""))
		all := ask(t, m.api.AllTenants(), "series", "match[]="+url.QueryEscape(`{secret!=""}`)+"&match[]="+url.QueryEscape(`{exported_tenant_id="b"}`))
		require.JSONEq(t, `[{"__name__":"m","exported_tenant_id":"b","tenant_id":"a"},{"__name__":"m","secret":"1","tenant_id":"b"}]`, all.requireComplete(t))
	})
}

func TestANewTenantDoesNotReadADeletedTenantOfItsName(t *testing.T) {
	for _, tombstoneExpires := range []bool{false, true} {
		inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
			ahead := blockOf("a", "n1", seriesAt("secret future", 39*oneDay))
			ahead.ID = idOfAge(40*oneDay + time.Millisecond)
			g := apitest.NewGateway(t, ahead, blockOf("a", "", seriesAt("secret merged", 90*oneDay), seriesAt("job x", 90*oneDay, 30*oneDay)))
			b := newCluster(t, 3, g)
			first := b.PutTenant("a")
			end := &clusterpb.ReportPurge{Tenant: "a", Through: first, Done: true, Over: true, Others: []*clusterpb.OtherBlocks{{Blocks: 1}}}
			if !tombstoneExpires {
				end.Others = nil
			}
			b.ApplyAt(ms(80*oneDay), &clusterpb.DeleteTenant{Id: "a", Now: true}, end)
			if tombstoneExpires {
				b.ApplyAt(ms(45*oneDay), &clusterpb.Expire{TombstonesBeforeMs: ms(75 * oneDay)})
				require.Nil(t, b.State().Tombstone("a"))
			}
			b.ApplyAt(ms(40*oneDay), &clusterpb.PutTenant{Id: "a"})
			b.AddTenant("a")
			m, hidden := b.members[0], "a deleted tenant was also named a"
			m.query("a", countAll).requireValueAndWarning(t, 1, hidden)
			for path, want := range map[string]string{"labels": `["__name__","job"]`, "label/secret/values": `[]`} {
				got := ask(t, m.api.Tenant("a"), path, "")
				got.requireWarning(t, hidden)
				require.JSONEq(t, want, string(got.Data))
			}
			requireValue(t, m, "a", "sum(count_over_time(m[35d]))", 1)
			b.bucket.mark(g.Blocks()...)
			b.bucket.list()
			requireValue(t, m, "a", countAll, 0)
		})
	}
}

func TestSamplesThatExpiredBeforeTheRetentionWasRaisedAreRead(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		g := apitest.NewGateway(t, blockOf("own", "n1", seriesAt("", 20*oneDay)), blockOf("default", "n1", seriesAt("", 20*oneDay)), blockOf("unrecorded", "n1", seriesAt("", 10*oneDay)))
		b := newCluster(t, 3, g)
		m := labels.FromStrings("__name__", "m")
		b.write(b.AddTenant("own"), m, sample{ms(25 * oneDay), 1}) // older than the expired sample
		b.write(b.AddTenant("default"), m, sample{ms(25 * oneDay), 1})
		b.write(b.AddTenant("unrecorded"), m, sample{ms(5 * oneDay), 1})
		raised, settings := &clusterpb.TenantSpec{RetentionMs: new(60 * state.Day)}, state.DefaultSettings()
		settings.TenantDefaults = raised
		b.ApplyAt(ms(time.Hour), &clusterpb.PutTenant{Id: "own", Spec: raised}, &clusterpb.PutSettings{Settings: settings})
		for i, tenant := range []string{"own", "default", "unrecorded"} {
			b.bucket.record(b.AddTenant(tenant), g.Blocks()[i])
			requireValue(t, b.members[0], tenant, countAll, 2)
		}
	})
}

func TestOnlyOldQueriesNeedTheGateway(t *testing.T) {
	for text, fault := range map[string]func(context.Context) (string, error){
		"bucket is down":  func(context.Context) (string, error) { return "", errors.New("bucket is down") },
		"block skipped":   func(context.Context) (string, error) { return "block skipped", nil },
		"no response for": func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() },
	} {
		testkit.Bubble(t, func(t *testing.T) {
			g := apitest.NewGateway(t, blockOf("a", "n1", seriesAt("", 20*oneDay)), blockOf("imported", "old", seriesAt("", 3*time.Minute)))
			b := gatewayCluster(t, 3, g)
			b.ApplyAt(ms(2*time.Minute), &clusterpb.PutTenant{Id: "new"}, &clusterpb.PutTenant{Id: "imported"})
			for _, tenant := range []string{"a", "new", "imported"} {
				b.write(b.AddTenant(tenant), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
			}
			m := b.members[0]
			requireValue(t, m, "imported", "sum(count_over_time(m[1h]))", 2)
			g.SetFault(fault)
			requireValue(t, m, "a", "sum(count_over_time(m[1h]))", 1)
			requireValue(t, m, "new", "sum(count_over_time(m[1h]))", 1)
			require.Contains(t, m.query("imported", "m").requireIncomplete(t), text)
			require.Contains(t, m.query("a", countAll).requireIncomplete(t), text)
			require.Contains(t, ask(t, m.api.Tenant("a"), "labels", "").requireIncomplete(t), text)
			partial := m.query("a", countAll, "partial_response", "true", "timeout", "10s")
			require.Contains(t, strings.Join(partial.Warnings, ""), text)
			require.False(t, partial.complete)
			require.NoError(t, m.api.CheckComplete(t.Context(), base.Add(-30*oneDay)))
		})
	}
}

func TestOneGatewayOfEachShardMustRespond(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		block := blockOf("a", "n1", seriesAt("", 20*oneDay))
		first, twin, second := apitest.NewGateway(t, block), apitest.NewGateway(t, block), apitest.NewGateway(t, blockOf("a", "n1", seriesAt("", 30*oneDay)))
		b := newTestBucket(t, append(second.Blocks(), block)...).list().cluster(3, first.Address+"|"+twin.Address+","+second.Address)
		b.AddTenant("a")
		first.SetFault(func(context.Context) (string, error) { return "block skipped", nil })
		for range 8 {
			requireValue(t, b.members[0], "a", countAll, 2)
		}
		second.Stop()
		require.Contains(t, b.members[0].query("a", countAll).requireIncomplete(t), second.Address)
	})
}

func TestTimesWithOnlyDownsampledBlocksGetAWarning(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		raw, both, only := blockOf("a", "", seriesAt("", 20*oneDay)), blockOf("a", "", seriesAt("", 20*oneDay)), blockOf("a", "", seriesAt("", 50*oneDay))
		both.Downsampled, both.Sources, only.Downsampled = true, []ulid.ULID{raw.ID}, true
		b := newCluster(t, 3, apitest.NewGateway(t, raw, both, only))
		b.AddTenant("a")
		requireValue(t, b.members[0], "a", "sum(count_over_time(m[30d]))", 1)
		got := b.members[0].query("a", countAll)
		require.False(t, got.complete)
		require.Contains(t, got.Warnings[0], "only downsampled")
	})
}

func TestReadsFromTheBucketAreCharged(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		block := blockOf("a", "n1")
		for i := range 300 {
			block.Series = append(block.Series, seriesAt(fmt.Sprintf("i %01000d", i), 20*oneDay))
		}
		b := newCluster(t, 3, apitest.NewGateway(t, block), func(c *Config) { c.Memory = fixedMemory(1 << 20) })
		b.AddTenant("a")
		require.Contains(t, b.members[0].query("a", countAll).Error, "one query may use")
		require.Contains(t, ask(t, b.members[0].api.Tenant("a"), "label/i/values", "").Error, "one query may use")
		ask(t, b.members[0].api.Tenant("a"), "labels", "").requireComplete(t)
	})
}

func TestQueriesBeforeTheFirstListing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t, blockOf("a", "imported", seriesAt("", oneDay, 10*time.Minute)))
		b := newTestBucket(t).cluster(3, g.Address)
		b.ApplyAt(ms(2*time.Minute), &clusterpb.PutTenant{Id: "a"})
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		m := b.members[0]
		m.query("a", countAll).requireValueAndWarning(t, 3, "no catalogue of the bucket yet")
		m.query("a", "count_over_time(m[1h])").requireValueAndWarning(t, 2, "no catalogue of the bucket yet")
		g.Stop()
		requireValue(t, m, "a", "sum(m)", 1)
		m.query("a", countAll).requireIncomplete(t)
	})
}

func TestBlocksOfAnotherClusterAreReadOnlyOnRequest(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		own := newTestClusterAt(t, base, 1, 1).State().Cluster().GetId()
		blocks := []apitest.Block{blockOf("a", own, seriesAt("from own", 20*oneDay)), blockOf("a", "abc", seriesAt("from node", 20*oneDay))}
		for _, i := range []int{0, 15, 31} {
			other := own[:i] + map[bool]string{true: "1", false: "0"}[own[i] == '0'] + own[i+1:]
			blocks = append(blocks, blockOf("a", other, seriesAt("from "+other, 20*oneDay)))
		}
		g := apitest.NewGateway(t, blocks...)
		b := gatewayCluster(t, 3, g)
		b.AddTenant("a")
		requireValue(t, b.members[0], "a", countAll, 2)
		require.JSONEq(t, `["node","own"]`, listed(t, b.members[0], "a", "label/from/values", ""))
		require.Contains(t, b.members[0].query("a", countAll).Infos[1], "--store-gateway.all-clusters")

		all, err := history.New(history.Config{Shards: [][]string{{g.Address}}, AllClusters: true, Catalogue: b.bucket.Cache})
		require.NoError(t, err)
		defer all.Close()
		b = newTestClusterAt(t, base.Add(-100*oneDay), 3, 3, func(c *Config) { c.History = all })
		b.AddTenant("a")
		requireValue(t, b.members[0], "a", countAll, 5)
	})
}

func TestRecentBlocksImportedWithTheClustersIDAreRead(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		own := newTestClusterAt(t, base, 1, 1).State().Cluster().GetId()
		g := apitest.NewGateway(t, blockOf("imported", own, seriesAt("", 4*time.Hour, 150*time.Minute)), blockOf("uploaded", own, seriesAt("", 121*time.Minute)))
		b := gatewayCluster(t, 3, g)
		b.ApplyAt(ms(2*time.Hour), &clusterpb.PutTenant{Id: "imported"}, &clusterpb.PutTenant{Id: "uploaded"})
		for _, tenant := range []string{"imported", "uploaded"} {
			b.write(b.AddTenant(tenant), labels.FromStrings("__name__", "m"), sample{ms(121 * time.Minute), 1})
		}
		m := b.members[0]
		requireValue(t, m, "imported", countAll, 3)
		requireValue(t, m, "imported", "sum(count_over_time(m[170m]))", 2)
		b.bucket.record(b.AddTenant("uploaded"), g.Blocks()[1])
		g.Stop()
		requireValue(t, m, "uploaded", "sum(count_over_time(m[170m]))", 1)
	})
}

// A block of out-of-order samples starts with its window, which may be long before its first sample.
func TestImportedSamplesJustBeforeTheFirstWriteAreRead(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		window := base.Sub(base.Add(-oneDay).Truncate(2 * time.Hour)) // age of a window's start
		g := apitest.NewGateway(t, blockOf("a", "imported", seriesAt("", window+time.Hour, window-30*time.Minute)))
		b := gatewayCluster(t, 3, g)
		key := b.AddTenant("a")
		for _, age := range []time.Duration{window - 70*time.Minute, window - 65*time.Minute} {
			b.write(key, labels.FromStrings("__name__", "m"), sample{ms(age), 1})
		}
		requireValue(t, b.members[0], "a", countAll, 4)
		b.write(key, labels.FromStrings("__name__", "m"), sample{ms(window - 68*time.Minute), 1})
		for _, m := range b.members {
			require.NoError(t, m.DB.Cut(t.Context(), key))
		}
		requireValue(t, b.members[0], "a", countAll, 5)
		requireValue(t, b.members[0], "a", fmt.Sprintf("sum(count_over_time(m[%ds]))", int((window-time.Minute).Seconds())), 4)
	})
}

func TestALabelValueThatIsWrittenUnderBothNamesIsNotCountedTwiceSilently(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		old := 16 * oneDay // past the retention, but still on the members
		b := gatewayCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("exported_tenant_id x", old))))
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "m", "tenant_id", "x"), sample{ms(old), 1})
		requireValue(t, b.members[0], "a", countAll, 1)
		b.write(key, labels.FromStrings("__name__", "other", "exported_tenant_id", "x"), sample{ms(time.Minute), 1})
		requireValue(t, b.members[0], "a", countAll, 1)
		b.write(key, labels.FromStrings("__name__", "m", "exported_tenant_id", "x"), sample{ms(time.Minute), 1})
		got := b.members[0].query("a", countAll)
		require.False(t, got.complete, string(got.Data))
		require.Contains(t, got.Warnings[0], "both tenant_id and exported_tenant_id with the same value")
	})
}

// The members no longer have the series, nor any other with its label value.
func TestAnExpiredLabelValueGetsTheNameThatTheTenantWrites(t *testing.T) {
	for _, c := range []struct {
		writes []string
		want   string
	}{
		{[]string{"exported_tenant_id"}, "exported_tenant_id"},
		{[]string{"tenant_id"}, "tenant_id"},
		{[]string{"tenant_id", "exported_tenant_id"}, "tenant_id"},
		{nil, "tenant_id"},
	} {
		t.Run(fmt.Sprint(c.writes), func(t *testing.T) {
			inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
				b := newCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("exported_tenant_id gone", 20*oneDay))))
				key := b.AddTenant("a")
				for _, name := range c.writes {
					b.write(key, labels.FromStrings("__name__", "m", name, "current"), sample{ms(time.Minute), 1})
				}
				query := fmt.Sprintf(`count(count_over_time(m{%s="gone"}[30d]))`, c.want)
				requireValue(t, b.members[0], "a", query, 1)
				require.Contains(t, fmt.Sprint(b.members[0].query("a", query).Infos), "older series may have the wrong label name")
			})
		})
	}
}

func TestAChunkWithTheSamplesOfAnotherTimeIsAnError(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		truncated := seriesAt("", 20*oneDay)
		truncated.Chunk.Chunk = seriesAt("", 30*oneDay).Chunk.Chunk
		b := gatewayCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", truncated)))
		b.AddTenant("a")
		require.Contains(t, b.members[0].query("a", countAll).requireIncomplete(t), "a block in the bucket is damaged")
	})
}
