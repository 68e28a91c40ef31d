package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func upOf(cluster, replica string) sample {
	return sample{labels.FromStrings("__name__", "up", "__replica__", replica, "cluster", cluster), time.Now().UnixMilli(), 1}
}

func TestSwitchingHAOnEndsTheDoubledSeries(t *testing.T) {
	t.Parallel()
	onClusters(t, []int{3, 5}, func(t *testing.T, b *bed) {
		long := strings.Repeat("x", sendergroup.MaxNameBytes+1) // HA deduplication skips a sender whose name is too long, so its series keep the replica label
		b.cli(0, "tenant", "create", "pair", "--ha=false")
		b.write(0, "pair", upOf("eu", "a"), upOf("eu", "b"), upOf("eu", long), upOf("", "a"))
		b.cli(0, "tenant", "set", "pair", "--ha")
		b.write(1, "pair", upOf("eu", "b"))
		want := []string{`up{__replica__="a"}`, `up{__replica__="` + long + `", cluster="eu"}`, `up{cluster="eu"}`}
		testkit.Eventually(b.t, "the old series end", func() error {
			if got := slices.Sorted(maps.Keys(b.query(2, "-t", "pair", "up"))); !slices.Equal(got, want) {
				return fmt.Errorf("%v", got)
			}
			return nil
		})
		require.Regexp(t, `TENANT +GROUP OF SENDERS +PREFERRED +SINCE +WHY\npair +eu +b +20\S+Z +it was the first to send\n`, b.cli(2, "cluster", "status"))
		a, err := fleet.Ask(t.Context(), b.client, http.MethodGet, "http://"+b.nodes[2].node.Addresses().HTTP+"/metrics", nil, nil)
		require.NoError(t, err)
		require.Contains(t, string(a.Body), `muster_ha_preferred_since_timestamp_seconds{group="eu",reason="first",sender="b",tenant="pair"} 1.`)
	})
}

func TestHAIsSetAsOtherFieldsAre(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a", "--ha-cluster-labels", "site, shard")
		b.cli(0, "tenant", "set", "a", "--ha-failover", "1m")
		file := filepath.Join(t.TempDir(), "tenants.yaml")
		apply := func(text string) string {
			require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
			return b.cli(0, "tenant", "apply", "-f", file)
		}
		require.NotContains(t, apply("{id: a, ha: {cluster_labels: [site, shard], failover: 60s}}"), "ha.")
		require.Contains(t, apply("{id: b, ha: {}}"), "+ b  ha.enabled=true")
		require.Contains(t, b.cli(0, "settings", "set", "tenant_defaults.ha.cluster_labels=site,zone"), `["site","zone"]`)
		_, msg, code := b.try(0, "tenant", "set", "b", "--ha-replica-label", "zone")
		require.NotZero(t, code)
		require.Contains(t, msg, `"zone" would be the replica label of tenant b and one of the cluster labels`)
	})
}

// HA groups are stored only in the control state, so their number does not affect the size of
// heartbeats.
func TestTenThousandGroups(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.cli(0, "tenant", "create", "many", "--ha")
		var all []sample
		for k := range 10_001 {
			all = append(all, upOf(fmt.Sprint("cluster-", k), "prometheus-0"))
		}
		b.write(1, "many", all...)
		testkit.Eventually(b.t, "all groups are chosen", func() error {
			if got := clusterstatus.SenderGroupsOf(b.nodes[0].node.Cluster.State(), "", 1); got.GroupsTotal != 10_000 {
				return fmt.Errorf("%d groups", got.GroupsTotal)
			}
			return nil
		})
		status := b.cli(0, "cluster", "status")
		require.Contains(t, status, "tenant many has reached ha.max_groups")
		require.Contains(t, status, "and 9990 more")
		require.Len(t, b.query(2, "-t", "many", `up{__replica__!=""}`), 1)
		reports := 0
		for _, h := range b.nodes[0].node.Cluster.Health() {
			reports += proto.Size(h)
		}
		require.Less(t, reports, 64_000)
		t.Logf("the reports of all nodes have %d bytes", reports)
	})
}
