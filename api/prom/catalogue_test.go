package prom

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

func (r reply) requireValueAndWarning(t *testing.T, value int, warning string) {
	t.Helper()
	r.requireWarning(t, warning)
	require.Contains(t, string(r.Data), fmt.Sprintf(`,"%d"]`, value))
}

// twoBlocks is a tenant with four expired samples in two blocks, and a sample on the members.
type twoBlocks struct {
	*testCluster
	key           tsdb.Key
	gateway, peer *apitest.Gateway
	older, newer  apitest.Block
	compacted     apitest.Block // of both blocks; not uploaded yet
}

// withHistory calls f with two gateways, of which only the first has blocks. The separator makes them twins
// or shards.
func withHistory(t *testing.T, separator string, f func(t *testing.T, h twoBlocks, m *member)) {
	testkit.Bubble(t, func(t *testing.T) {
		h := twoBlocks{older: blockOf("a", ownCluster, seriesAt("", 40*oneDay, 35*oneDay)), newer: blockOf("a", ownCluster, seriesAt("", 30*oneDay, 20*oneDay))}
		h.compacted = blockOf("a", ownCluster, h.older.Series[0], h.newer.Series[0])
		h.compacted.Sources = []ulid.ULID{h.older.ID, h.newer.ID}
		h.gateway, h.peer = apitest.NewGateway(t, h.older, h.newer), apitest.NewGateway(t)
		h.testCluster = newTestBucket(t, h.older, h.newer).cluster(3, h.gateway.Address+separator+h.peer.Address)
		h.key = h.AddTenant("a")
		h.bucket.record(h.key, h.older, h.newer)
		h.write(h.key, labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		requireValue(t, h.members[0], "a", countAll, 5)
		f(t, h, h.members[0])
	})
}

func restart(g *apitest.Gateway, f apitest.Flags) {
	g.Restart(f)
	time.Sleep(time.Second)
}

func TestNoReadIsCompleteIfTheGatewaysLackAnOldBlock(t *testing.T) {
	for name, change := range map[string]func(twoBlocks){
		"not loaded":   func(h twoBlocks) { h.gateway.SetBlocks(h.older) },
		"other bucket": func(h twoBlocks) { h.gateway.SetBlocks() },
		"max time":     func(h twoBlocks) { restart(h.gateway, apitest.Flags{MaxTime: ms(25 * oneDay)}) },
		"min time":     func(h twoBlocks) { restart(h.gateway, apitest.Flags{MinTime: ms(38 * oneDay)}) },
		"only downsampled": func(h twoBlocks) {
			h.compacted.Downsampled = true
			h.bucket.upload(h.compacted)
			h.gateway.SetBlocks(h.compacted)
		},
		"one input of a compaction": func(h twoBlocks) {
			h.bucket.upload(h.compacted)
			h.bucket.list()
			h.gateway.SetBlocks(h.newer)
		},
		"meta.json is corrupt": func(h twoBlocks) {
			time.Sleep(time.Second)
			require.NoError(h.t, h.bucket.Bucket.Upload(h.t.Context(), h.newer.ID.String()+"/meta.json", strings.NewReader("{")))
			h.bucket.list()
			h.gateway.SetBlocks(h.older)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
				change(h)
				for path, form := range map[string]string{"query": instant(countAll), "labels": "", "label/__name__/values": "", "series": "match[]=m"} {
					require.Contains(t, ask(t, m.api.Tenant("a"), path, form).requireIncomplete(t), "no Store Gateway serves", path)
				}
				m.query("a", countAll, "partial_response", "true").requireWarning(t, "no Store Gateway serves")
				requireValue(t, m, "a", "sum(count_over_time(m[19d]))", 1)
			})
		})
	}
}

func TestResultsStayCompleteThroughACompaction(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		h.bucket.upload(h.compacted)
		h.gateway.SetFault(func(context.Context) (string, error) { h.gateway.SetBlocks(h.compacted); return "", nil })
		for _, step := range []func(){
			func() {}, // the gateway synchronizes during the read
			func() { h.gateway.SetFault(nil); h.bucket.list() },
			func() { h.gateway.SetBlocks(h.older, h.newer) },
			func() { h.bucket.mark(h.older, h.newer); h.bucket.list() },
		} {
			step()
			requireValue(t, m, "a", countAll, 5)
			requireValue(t, m, "a", "sum(count_over_time(m[25d]))", 2)
		}
	})
}

func TestABlockThatDisappearsDuringAReadIsMissed(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		h.gateway.SetFault(func(context.Context) (string, error) { h.gateway.SetBlocks(h.older); return "", nil })
		require.Contains(t, m.query("a", countAll).requireIncomplete(t), h.newer.ID.String())
	})
}

func TestTheUnionOfTheGatewaysMustCoverTheBlocks(t *testing.T) {
	for _, separator := range []string{",", "|"} {
		withHistory(t, separator, func(t *testing.T, h twoBlocks, m *member) {
			h.peer.SetBlocks(h.older, h.newer)
			restart(h.gateway, apitest.Flags{MaxTime: ms(25 * oneDay)})
			restart(h.peer, apitest.Flags{MinTime: ms(26 * oneDay)})
			requireValue(t, m, "a", countAll, 5)
			restart(h.peer, apitest.Flags{MinTime: ms(24 * oneDay)})
			m.query("a", countAll).requireIncomplete(t)
		})
	}
}

func TestAYoungBlockThatNoGatewayServes(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		late := blockOf("a", ownCluster, seriesAt("", 16*oneDay))
		late.ID = idOfAge(time.Minute)
		h.bucket.upload(late)
		h.bucket.list()
		m.query("a", countAll).requireValueAndWarning(t, 5, late.ID.String())
		h.bucket.record(h.key, late)
		m.query("a", countAll).requireComplete(t) // the members keep their uploads for an hour
		for _, other := range h.members[1:] {
			other.status = func(s tsdb.Status) tsdb.Status {
				s.Gaps = []tsdb.Gap{{Mint: ms(17 * oneDay), Maxt: ms(16 * oneDay)}}
				return s
			}
		}
		m.query("a", "m offset 16d").requireWarning(t, "a node has left or lost samples")
	})
}

func TestOnlyReadsOfTheBucketNeedACurrentCatalogue(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		kept := blockOf("a", ownCluster, seriesAt("", 2*oneDay))
		h.bucket.upload(kept)
		h.bucket.record(h.key, kept)
		for _, age := range []time.Duration{-time.Hour, time.Hour} {
			h.bucket.Now = func() time.Time { return base.Add(age) }
			m.query("a", countAll).requireValueAndWarning(t, 5, "out of date")
		}
		h.gateway.Stop()
		requireValue(t, m, "a", "sum(count_over_time(m[10d]))", 1)
		h.bucket.Doubt = func(c *catalogue.Catalogue, tenant string) error {
			return c.Doubt(tenant, "", []*clusterpb.Health{{Report: &clusterpb.Report{Catalogue: &clusterpb.CatalogueStatus{Imports: map[string]int64{"a": c.ListedMs + 1}}}}})
		}
		m.query("a", "sum(count_over_time(m[10d]))").requireValueAndWarning(t, 1, "older than the last import")
		m.query("a", "sum(m)").requireValueAndWarning(t, 1, "older than the last import")
	})
}

func TestBlocksThatCannotBeReadCauseAWarning(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		former := blockOf("a", strings.Repeat("1b", 16), seriesAt("", 150*oneDay))
		h.bucket.upload(former)
		require.NoError(t, h.bucket.Bucket.Upload(t.Context(), h.compacted.ID.String()+"/meta.json", strings.NewReader("{")))
		h.bucket.list()
		m.query("a", countAll).requireValueAndWarning(t, 5, "--store-gateway.all-clusters")
		m.query("a", "m[50d]").requireWarning(t, h.compacted.ID.String()+" in the bucket is corrupt")
		h.bucket.upload(h.compacted)
		h.bucket.list()
		requireValue(t, m, "a", "sum(count_over_time(m[50d]))", 5)
	})
}

func TestALimitOfTheGatewayIsNotWorthARetry(t *testing.T) {
	withHistory(t, "|", func(t *testing.T, h twoBlocks, m *member) {
		restart(h.gateway, apitest.Flags{MaxSeries: 1})
		got := m.query("a", countAll)
		require.Equal(t, http.StatusUnprocessableEntity, got.code)
		require.Contains(t, got.Error, "--store.limits.request-series")
		requireValue(t, m, "a", "sum(count_over_time(m[25d]))", 2)
	})
}

func TestAnIdleNodeDoesNotMakeTheGatewayWalkItsBlocks(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		time.Sleep(time.Minute)
		before := h.gateway.InfoCalls.Load()
		time.Sleep(10 * time.Minute)
		for range 5 {
			requireValue(t, m, "a", "sum(count_over_time(m[25d]))", 2)
		}
		require.Equal(t, before+1, h.gateway.InfoCalls.Load())
	})
}

func TestALargeMessageIsAcceptedIfItFitsTheQuery(t *testing.T) {
	testkit.Long(t)
	one := seriesAt("", 20*oneDay)
	padded, err := chunkenc.FromData(chunkenc.EncXOR, append(one.Chunk.Chunk.Bytes(), make([]byte, 65<<20)...))
	require.NoError(t, err)
	one.Chunk.Chunk = padded
	for memory, want := range map[int64]string{4 << 30: `,"1"]`, 512 << 20: "sends a message of 65 MiB"} {
		testkit.Bubble(t, func(t *testing.T) {
			b := gatewayCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", one)), func(c *Config) { c.Memory = fixedMemory(memory) })
			b.AddTenant("a")
			got := b.members[0].query("a", countAll)
			require.Contains(t, string(got.Data)+got.Error, want)
		})
	}
}
