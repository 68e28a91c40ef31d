package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
)

// placement returns a tenant's placement from `tenant show` on node i.
func (b *bed) placement(i int, id string) admin.Placement {
	b.t.Helper()
	var shown admin.Tenant
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, "tenant", "show", id)), &shown))
	return *shown.Placement
}

func TestShardsAreSetByFlagsFilesAndDefaults(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a", "--shards", "4")
		require.Equal(t, admin.Placement{Shards: 4, Slots: fewSlots, Nodes: []string{"n1"}}, b.placement(0, "a"))
		b.cli(0, "tenant", "set", "a", "--shards", "all")
		require.Equal(t, fewSlots, b.placement(0, "a").Shards)
		_, msg, code := b.try(0, "tenant", "set", "a", "--shards", "3")
		require.Equal(t, 2, code)
		require.Contains(t, msg, `shards "3": want auto, all, or a power of two`)

		file := filepath.Join(t.TempDir(), "tenants.yaml")
		require.NoError(t, os.WriteFile(file, []byte("- {id: a, shards: 0}"), 0o600))
		_, msg, _ = b.try(0, "tenant", "apply", "-f", file)
		require.Contains(t, msg, `line 1: shards "0": want auto`)
		require.NoError(t, os.WriteFile(file, []byte("- {id: a, shards: 02}\n- {id: b}"), 0o600))
		b.cli(0, "tenant", "apply", "-f", file)
		require.NotContains(t, b.cli(0, "tenant", "apply", "-f", file), "->")
		require.Equal(t, 1, b.placement(0, "b").Shards)
		require.Contains(t, b.cli(0, "tenant", "show", "b"), `"shards": "auto"`)

		b.cli(0, "settings", "set", "tenant_defaults.shards=8")
		require.Equal(t, []int{2, 8}, []int{b.placement(0, "a").Shards, b.placement(0, "b").Shards})
		b.cli(0, "settings", "set", "tenant_defaults.shards=null")
		time.Sleep(time.Minute)
		require.Equal(t, 1, b.placement(0, "b").Shards)
		require.Regexp(t, `(?s)uses 2 of 256 slots, on n1\n.* 2\n.* 256\n.* 4\n`, b.cli(0, "tenant", "ring", "a"))
	})
}

func TestTwoFailedNodesAffectOnlyTheTenantsOnThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := shardedBed(t, 5)
		placements := map[string]admin.Placement{}
		for k := range 6 {
			id := fmt.Sprintf("t%d", k)
			b.cli(0, "tenant", "create", id)
			b.write(0, id, batch("up", 100, time.Now().UnixMilli())...)
			p := b.placement(0, id)
			require.Equal(t, []int{1, 3, 1, 1}, []int{p.Shards, len(p.Nodes), p.WriteTolerance, p.QueryTolerance})
			placements[id] = p
		}
		down := func(id string, nodes ...string) (n int) {
			for _, name := range nodes {
				if slices.Contains(placements[id].Nodes, name) {
					n++
				}
			}
			return n
		}
		time.Sleep(time.Minute)
		var plan admin.Plan
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "ring", "plan", "--remove", "n2", "-o", "json")), &plan))
		require.InDelta(t, 6*3/10., plan.Before.Stopped.Average, 0.01, "3 of 10 pairs stop a tenant")
		require.InDelta(t, 6*3/6., plan.After.Stopped.Average, 0.01)
		for _, n := range plan.Nodes {
			tenants := 0
			for id := range placements {
				tenants += down(id, n.Name)
			}
			require.Equal(t, []int{tenants, 100 * tenants, 100 * n.TenantsThen}, []int{n.TenantsNow, int(n.SeriesNow), int(n.SeriesThen)}, n.Name)
			require.True(t, n.Name != "n2" || n.TenantsThen == 0)
		}

		// Stop two nodes of one tenant. One of them is not a voter, so that the cluster keeps a leader.
		var pair []string
		for _, id := range slices.Sorted(maps.Keys(placements)) {
			if down(id, "n4", "n5") > 0 {
				pair = placements[id].Nodes[1:]
			}
		}
		require.NotEmpty(t, pair)
		up := 0
		for i := range b.nodes {
			if slices.Contains(pair, fmt.Sprintf("n%d", i+1)) {
				b.stop(i)
			} else {
				up = i
			}
		}
		time.Sleep(time.Minute)
		status, _, _ := b.try(up, "cluster", "status")
		var stopped []string
		for id := range placements {
			p, want := b.placement(up, id), 1-down(id, pair...)
			require.Equal(t, []int{want, want}, []int{p.WriteTolerance, p.QueryTolerance}, id)
			require.Equal(t, want < 0, strings.Contains(status, " "+id), "%s in:\n%s", id, status)
			if want < 0 {
				stopped = append(stopped, id)
			}
		}
		require.LessOrEqual(t, len(stopped), plan.Before.Stopped.Worst)
		require.Contains(t, status, fmt.Sprintf("this affects %d of 6 tenants", len(stopped)))
		require.Contains(t, b.cli(up, "tenant", "ring", stopped[0]), "writes are failing; queries are failing")
	})
}
