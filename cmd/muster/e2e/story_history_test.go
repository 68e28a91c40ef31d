package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// seriesCount is the outcome of a query that counts series.
type seriesCount struct {
	status, series int
	complete       bool
}

// countAt counts a tenant's series of the metric m at a time, through node i.
func countAt(b *bed, i int, tenant string, at int64) seriesCount {
	b.t.Helper()
	form := url.Values{"query": {"count(m)"}, "time": {time.UnixMilli(at).Format(time.RFC3339Nano)}}
	req, err := http.NewRequest(http.MethodGet, "http://"+b.nodes[i].cfg.Write+"/api/v1/query?"+form.Encode(), nil)
	require.NoError(b.t, err)
	req.Header.Set("THANOS-TENANT", tenant)
	resp, err := b.client.Do(req)
	require.NoError(b.t, err)
	defer resp.Body.Close()
	out := seriesCount{status: resp.StatusCode, complete: resp.Header.Get("Muster-Complete") == "true"}
	var a struct {
		Data struct {
			Result []struct{ Value [2]json.Number }
		}
	}
	if json.NewDecoder(resp.Body).Decode(&a) == nil && len(a.Data.Result) > 0 {
		out.series, err = strconv.Atoi(a.Data.Result[0].Value[1].String())
		require.NoError(b.t, err)
	}
	return out
}

// awaitCount waits for a complete result of countAt, which must have the given number of series.
func awaitCount(b *bed, i int, tenant string, at int64, want int) {
	b.t.Helper()
	var got seriesCount
	testkit.Eventually(b.t, "a complete result for "+tenant, func() error {
		if got = countAt(b, i, tenant, at); !got.complete {
			out, _, _ := b.try(i, "cluster", "status")
			return fmt.Errorf("%+v\n%s", got, out)
		}
		return nil
	})
	require.Equal(b.t, want, got.series, tenant)
}

// awaitTolerance waits until the cluster is healthy and tolerates the failure of any node or zone.
func awaitTolerance(b *bed, i int) {
	b.t.Helper()
	b.settle()
	testkit.Eventually(b.t, "a failure is tolerated", func() error {
		var s clusterstatus.Status
		out := b.awaitHealthy(i, "-o", "json")
		require.NoError(b.t, json.Unmarshal([]byte(out), &s))
		if s.FailureTolerance < 1 || strings.Contains(out, "if zone") {
			return fmt.Errorf("tolerance %d (%s), warnings %v", s.FailureTolerance, s.ToleranceLimit, s.Warnings)
		}
		return nil
	})
}

// rejoinAll starts the given nodes if necessary, and joins them again through a recovered node.
func rejoinAll(b *bed, through int, nodes ...int) {
	b.t.Helper()
	for _, i := range nodes {
		var made struct{ Token string }
		require.NoError(b.t, json.Unmarshal([]byte(b.cli(through, "token", "create", "--role", "node", "-o", "json")), &made))
		if b.nodes[i].node == nil {
			b.start(i)
		}
		b.joinAgain(i, made.Token, through)
	}
}

// restoreOlderBackup takes a backup, calls after, and then restoreBackup.
func restoreOlderBackup(b *bed, after func()) int {
	b.cli(0, "snapshot", "save", filepath.Join(b.dir, "b.snapshot"))
	after()
	return restoreBackup(b)
}

// restoreBackup stops all nodes and restores the backup on a new node, whose index it returns.
func restoreBackup(b *bed) int {
	file := filepath.Join(b.dir, "b.snapshot")
	for i := range b.nodes {
		b.stop(i)
	}
	fresh := len(b.nodes)
	b.add()
	b.start(fresh)
	b.cli(fresh, "cluster", "init", "--from-snapshot", file, "-o", "json")
	return fresh
}

func TestARestoreNamesTheLossOfShardsThatItForgot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, now := shardedBed(t, 5), time.Now().UnixMilli()
		b.cli(0, "tenant", "create", "a")
		_, own, _ := b.shardsOf("a")
		fresh := restoreOlderBackup(b, func() {
			b.cli(0, "tenant", "set", "a", "--shards", "64")
			b.write(0, "a", batch("m", 300, now)...)
		})
		rejoinAll(b, fresh, own[:2]...)
		time.Sleep(5 * time.Second)
		require.Equal(t, seriesCount{status: http.StatusServiceUnavailable}, countAt(b, fresh, "a", now))
		require.Contains(t, b.cli(fresh, "cluster", "accept-loss"), "tenant a ")
		awaitTolerance(b, fresh)
		left := countAt(b, fresh, "a", now)
		require.False(t, left.complete)
		require.Greater(t, left.series, 150)
		b.stop(own[0])
		time.Sleep(10 * time.Second)
		require.Equal(t, left, countAt(b, fresh, "a", now))
		awaitCount(b, fresh, "a", now+time.Hour.Milliseconds(), 0)
	})
}

func TestARestoreRecoversNodesShardsAndTenantsFromTheReturningNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, now := shardedBed(t, 3), time.Now().UnixMilli()
		old := now - 3*24*time.Hour.Milliseconds()
		times := map[string]int64{"grown": now, "moved": now, "later": now, "importer": old}
		for _, id := range []string{"grown", "moved", "importer", "reborn"} {
			b.cli(0, "tenant", "create", id)
		}
		fresh := restoreOlderBackup(b, func() {
			b.grow()
			b.settle()
			b.cli(0, "tenant", "set", "grown", "--shards", "64")
			b.cli(0, "tenant", "set", "importer", "--out-of-order-window", "4d")
			b.cli(0, "ring", "create", "single", "--tenants", "moved,importer", "--nodes", "n4", "--replication-factor", "1", "--slots", "4")
			b.cli(0, "tenant", "delete", "reborn", "--now")
			b.cli(0, "tenant", "create", "reborn")
			for _, id := range []string{"reborn", "taken"} {
				b.write(0, id, batch("m", 100, now)...)
			}
			for id, at := range times {
				b.write(0, id, batch("m", 100, at)...)
			}
		})
		b.cli(fresh, "tenant", "create", "taken")
		status, _ := b.post(fresh, "later", snappy.Encode(nil, body(batch("m", 1, now)...)))
		require.Equal(t, http.StatusServiceUnavailable, status)
		for i := range fresh {
			for id, at := range times {
				got := countAt(b, fresh, id, at)
				require.True(t, !got.complete || got.series == 100, "%s with %d returned nodes: %+v", id, i, got)
			}
			rejoinAll(b, fresh, i)
		}
		for id, at := range times {
			awaitCount(b, fresh, id, at, 100)
		}
		require.Contains(t, b.cli(fresh, "cluster", "accept-loss"), "tenants reborn, taken ")
		awaitTolerance(b, fresh)
		b.stop(3)
		for id, at := range times {
			awaitCount(b, fresh, id, at, 100)
		}
		b.write(0, "reborn", batch("m", 7, now)...)
		require.Equal(t, seriesCount{status: http.StatusOK, series: 7}, countAt(b, fresh, "reborn", now))
		for _, id := range []string{"later", "taken"} {
			b.cli(fresh, "tenant", "delete", id, "--now")
			testkit.Until(t, "the tenant's directories are gone", func() bool { return len(matches(t, filepath.Join(b.dir, "n[123]", "tenants", id+".*"))) == 0 })
		}
	})
}

func TestOneBackupIsRestoredTwiceWithoutLosingTenantsOrRetentions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, now := slottedBed(t, 3, 3, 32), time.Now().UnixMilli()
		b.write(0, "a", batch("m", 100, now)...)
		first := restoreOlderBackup(b, func() { b.cli(0, "settings", "set", "tenant_defaults.retention=40d") })
		rejoinAll(b, first, 0, 1, 2)
		b.write(0, "between", batch("m", 100, now)...)
		second := restoreBackup(b)
		rejoinAll(b, second, 0, 1, 2, first)
		awaitCount(b, second, "a", now, 100)
		awaitCount(b, second, "between", now, 100)
		require.Contains(t, b.cli(second, "tenant", "show", "a", "-o", "json"), `"retention": "40d"`)
	})
}

func TestToleranceReturnsAfterARecovery(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b, now := slottedBed(t, nodes, 3, 32), time.Now().UnixMilli()
				b.write(0, "a", batch("m", 100, now)...)
				others := []int{1, 2, 3, 4}[:nodes-1]
				for _, i := range others {
					b.stop(i)
				}
				time.Sleep(15 * time.Second)
				b.cli(0, "cluster", "recover", "--as-sole-voter", "--confirm", "test")
				rejoinAll(b, 0, others...)
				awaitTolerance(b, 0)
				b.stop(1)
				awaitCount(b, 0, "a", now, 100)
			})
		})
	}
}

func TestHistoryOfOneZoneIsBackfilled(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		zone := func(c *server.Config) { c.Zone = fmt.Sprint("z", c.Name[1]%3) }
		b, now := slottedBed(t, 3, 3, 32, zone), time.Now().UnixMilli()
		b.grow(zone)
		b.settle()
		b.write(0, "a", batch("m", 100, now)...)
		b.grow(zone)
		b.grow(zone)
		awaitTolerance(b, 1)
		b.stop(0)
		b.stop(3)
		awaitCount(b, 1, "a", now, 100)
	})
}

func TestALossIsBoundedByItsOwnTenantsWindows(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, now, hour := slottedBed(t, 4, 3, 32), time.Now().UnixMilli(), time.Hour.Milliseconds()
		b.cli(0, "ring", "create", "cheap", "--tenants", "a,importer,forecast,later", "--replication-factor", "1", "--slots", "32")
		b.cli(0, "tenant", "create", "forecast", "--future-window", "2d")
		b.cli(0, "tenant", "create", "importer", "--out-of-order-window", "14d")
		lost := map[string]int64{"a": now, "importer": now - 300*hour, "forecast": now + 40*hour}
		for id, at := range lost {
			b.write(0, id, batch("m", 100, at)...)
		}
		b.cli(0, "tenant", "set", "importer", "--out-of-order-window", "2h")
		b.stop(3)
		time.Sleep(15 * time.Second)
		b.cli(0, "cluster", "remove", "n4", "--force", "-o", "json")
		time.Sleep(15 * time.Second)
		b.cli(0, "cluster", "accept-loss")
		b.settle()
		for id, at := range lost {
			got := countAt(b, 0, id, at)
			require.True(t, got.status == http.StatusOK && !got.complete, "%s: %+v", id, got)
		}
		b.write(0, "later", batch("m", 100, now)...)
		awaitCount(b, 0, "a", now+hour, 0)
		awaitCount(b, 0, "a", now-3*hour, 0)
		awaitCount(b, 0, "importer", now+hour, 0)
		awaitCount(b, 0, "later", now, 100)
	})
}

func TestAChangeOfShardsWaitsForTheEndOfAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, now := shardedBed(t, 5), time.Now().UnixMilli()
		b.write(0, "a", batch("m", 100, now)...)
		time.Sleep(5 * time.Second) // all nodes become voters
		_, own, others := b.shardsOf("a")
		shards := func() int { table, _, _ := b.shardsOf("a"); return table.Slots() }
		for _, i := range others {
			b.stop(i)
		}
		time.Sleep(15 * time.Second)
		for _, change := range []string{"settings set tenant_defaults.shards=all", "tenant set a --shards 64", "tenant set a --retention 20d"} {
			_, msg, code := b.try(own[0], strings.Fields(change)...)
			require.Zero(t, code, msg)
			time.Sleep(time.Second)
			require.Equal(t, seriesCount{http.StatusOK, 100, true}, countAt(b, own[0], "a", now))
			b.write(own[0], "a", batch("m", 100, time.Now().UnixMilli())...)
			require.Contains(t, msg, "the change of shards is deferred for a ")
		}
		b.start(others[0])
		testkit.Until(t, "the change takes effect", func() bool { return shards() == 64 })
		b.cli(own[0], "tenant", "set", "a", "--shards", "all")
		require.Equal(t, fewSlots, shards(), "one stopped node defers nothing")
		awaitCount(b, own[0], "a", now, 100)
	})
}
