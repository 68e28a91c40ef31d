package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// A faultCase is a fault of real nodes, of which n1 is the leader, and the shipped alerts that it raises.
type faultCase struct {
	// kind is the label of a problem that the fault causes.
	kind  string
	nodes int
	// inject returns a function that removes the fault, or nil.
	inject func(b *historyBed) (repair func())
	// alerts holds the delay in minutes by severity, name and kind. No other critical alert may fire.
	alerts map[string]float64
}

var faultCases = map[string]faultCase{
	"a dead node":           {"node_down", 3, stopsNodes(2), map[string]float64{"warning MusterNodeDown": 5}},
	"a node in maintenance": {"node_down", 3, inMaintenance(stopsNodes(2)), map[string]float64{"warning MusterNodeDown": 5}},
	"a follower is cut off": {"leader", 3, blocksLinks("n1>n3 n2>n3 n3>n1 n3>n2"), map[string]float64{
		"warning MusterNoLeader": 2, "warning MusterDegraded node_down": 5,
	}},
	"a follower cannot connect": {"node_impaired", 3, blocksLinks("n3>n1 n3>n2"), map[string]float64{"warning MusterNodeImpaired": 2}},
	"a broken link":             {"node_impaired", 3, blocksLinks("n2>n3 n3>n2"), map[string]float64{"warning MusterNodeImpaired": 2}},
	"two broken links": {"node_impaired", 5, blocksLinks("n2>n3 n3>n2 n4>n5 n5>n4"), map[string]float64{
		"warning MusterNodeImpaired": 2, "critical MusterUnhealthy node_impaired": 5,
	}},
	"most voters are dead": {"leader", 3, inMaintenance(stopsNodes(1, 2)), map[string]float64{"critical MusterNoLeader": 2}},
	"slots without a quorum": {"writes", 5, inMaintenance(stopsNodes(3, 4)), map[string]float64{
		"critical MusterUnhealthy writes": 5, "critical MusterUnhealthy replicas": 5,
	}},
	"too few nodes":            {"replicas", 3, removesDeadNode, map[string]float64{"warning MusterDegraded replicas": 5}},
	"blocked copying":          {"replicas", 3, blocksCopying, map[string]float64{"critical MusterUnhealthy replicas": 5}},
	"different control states": {"control_state", 3, corruptsStates, map[string]float64{"critical MusterUnhealthy control_state": 5}},
	"lost files":               {"lost_samples", 1, losesTenantFiles, map[string]float64{"critical MusterUnhealthy lost_samples": 5}},
	"a vanished bucket":        {"bucket", 1, unmountsBucket, map[string]float64{"critical MusterUnhealthy bucket": 10}},
	"a copy of the cluster":    {"bucket_claim", 1, startsCopy, map[string]float64{"critical MusterUnhealthy bucket_claim": 15}},
	"a damaged block":          {"blocks", 1, damagesChunks, map[string]float64{"critical MusterUnhealthy blocks": 6}},
	"a dead Store Gateway":     {"history", 1, stopsGateway, map[string]float64{"critical MusterUnhealthy history": 10}},
	"a failing Alertmanager":   {"alertmanager", 1, failsAlertmanager, map[string]float64{"critical MusterUnhealthy alertmanager": 10}},
	"an expired certificate":   {"certificate", 1, expiresCertificate, map[string]float64{"critical MusterUnhealthy certificate": 5}},
}

func TestEachFaultRaisesItsAlerts(t *testing.T) {
	t.Parallel()
	for name, c := range faultCases {
		t.Run(name, func(t *testing.T) { withHistory(t, c.nodes, c.check) })
	}
}

func (c faultCase) check(t *testing.T, b *historyBed) {
	const detection = 1.5 // minutes
	time.Sleep(10 * time.Second)
	b.write(0, "a", batch("m", 50, time.Now().UnixMilli())...)
	var targets []alerttest.Target
	for _, n := range b.nodes {
		targets = append(targets, alerttest.HTTPTarget(n.cfg.Name, b.client, "http://"+n.cfg.HTTP+"/metrics"))
	}
	repair := c.inject(b)
	began := time.Now()
	monitor := alerttest.Start(t, alerttest.Config{Targets: func() []alerttest.Target { return targets }})
	longest := slices.Max(append(slices.Collect(maps.Values(c.alerts)), 5))
	time.Sleep(time.Duration((longest + detection) * float64(time.Minute)))

	delays := map[string]float64{}
	for _, a := range withoutMachineAlerts(monitor.History()) {
		key := strings.TrimSpace(a.Severity + " " + a.Name + " " + a.Labels.Get("kind"))
		delays[key] = a.From.Sub(began).Minutes()
		if a.Severity == "critical" || a.Name == "MusterDegraded" {
			assert.Contains(t, c.alerts, key, b.alarms(0))
		}
	}
	for key, want := range c.alerts {
		require.InDelta(t, want+detection/2, delays[key], detection/2, "%s in %v: %s", key, delays, b.alarms(0))
	}
	require.Positive(t, b.problemsByKind()[c.kind])
	b.messagesOf(exitUnhealthy, "cluster", "status")
	b.messagesOf(exitUnhealthy, "cluster", "verify")
	if repair != nil {
		repair()
		b.await("the alerts have ended", func() bool { return len(withoutMachineAlerts(monitor.Firing())) == 0 })
	}
}

// withoutMachineAlerts drops the alert about the real disk.
func withoutMachineAlerts(all []alerttest.Alert) []alerttest.Alert {
	return slices.DeleteFunc(all, func(a alerttest.Alert) bool { return a.Name == "MusterDiskNearlyFull" })
}

// problemsByKind sums muster_cluster_problems over the running nodes.
func (b *bed) problemsByKind() map[string]float64 {
	sums := map[string]float64{}
	for i, n := range b.nodes {
		if n.node == nil {
			continue
		}
		b.eachMetric(b.t, i, func(ls labels.Labels, v float64) {
			if ls.Get("__name__") == "muster_cluster_problems" {
				sums[ls.Get("kind")] += v
			}
		})
	}
	return sums
}

func TestEachKindOfProblemHasAFault(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		kinds := b.problemsByKind()
		require.NotEmpty(t, kinds)
		for _, c := range faultCases {
			delete(kinds, c.kind)
		}
		require.Empty(t, kinds)
	})
}

func stopsNodes(nodes ...int) func(*historyBed) func() {
	return func(b *historyBed) func() {
		for _, i := range nodes {
			b.stop(i)
		}
		return func() {
			for _, i := range nodes {
				b.start(i)
			}
		}
	}
}

func inMaintenance(inject func(*historyBed) func()) func(*historyBed) func() {
	return func(b *historyBed) func() {
		b.cli(0, "settings", "set", "maintenance=true")
		return inject(b)
	}
}

// blocksLinks drops the packets of the connections that one node opens to another, such as "n1>n2".
func blocksLinks(links string) func(*historyBed) func() {
	return func(b *historyBed) func() {
		world := testkit.WorldOf(b.t)
		set := func(blocked bool) {
			for link := range strings.FieldsSeq(links) {
				var from, to int
				_, err := fmt.Sscanf(link, "n%d>n%d", &from, &to)
				require.NoError(b.t, err)
				world.Block(world.Host(from), world.Host(to), blocked)
			}
		}
		set(true)
		return func() { set(false) }
	}
}

func removesDeadNode(b *historyBed) func() {
	b.stop(lastNode)
	time.Sleep(time.Minute)
	b.cli(0, "cluster", "remove", "n3", "--force")
	return nil
}

// blocksCopying replaces the disk of n3 with one on which the copying cannot save its progress.
func blocksCopying(b *historyBed) func() {
	dir := b.nodes[lastNode].cfg.DataDir
	b.stop(lastNode)
	time.Sleep(time.Minute)
	require.NoError(b.t, os.RemoveAll(dir))
	b.start(lastNode)
	obstacle := filepath.Join(dir, "backfill.json")
	require.NoError(b.t, os.Mkdir(obstacle, 0o700))
	token := strings.TrimSpace(b.cli(0, "token", "create", "--role", "node"))
	b.cli(lastNode, "cluster", "join", "--replace", "--token", token, b.nodes[0].cfg.Peer, "-o", "json")
	return func() { require.NoError(b.t, os.Remove(obstacle)) }
}

// corruptsStates changes the memory of each node differently, so that no majority can repair the others.
func corruptsStates(b *historyBed) func() {
	synctest.Wait()
	for i, n := range b.nodes {
		n.node.Cluster.State().Tenant("a").CreatedMs += int64(i)
	}
	b.cli(0, "tenant", "set", "a", "--retention", "20d")
	b.try(0, "cluster", "verify")
	return nil
}

func losesTenantFiles(b *historyBed) func() {
	b.stop(0)
	require.NoError(b.t, os.RemoveAll(filepath.Join(b.nodes[0].cfg.DataDir, "tenants")))
	b.start(0)
	return func() { b.cli(0, "cluster", "accept-loss") }
}

func unmountsBucket(b *historyBed) func() {
	b.awaitListing()
	require.NoError(b.t, os.Rename(b.bucket, b.bucket+".away"))
	return func() {
		require.NoError(b.t, os.RemoveAll(b.bucket))
		require.NoError(b.t, os.Rename(b.bucket+".away", b.bucket))
	}
}

func startsCopy(b *historyBed) func() {
	b.awaitListing()
	clone := b.restore(b.backup())
	b.cli(clone, "bucket", "take-over")
	return func() {
		b.stop(clone)
		b.cli(0, "bucket", "take-over")
	}
}

func damagesChunks(b *historyBed) func() {
	file := filepath.Join(b.importOld(twoMonths), "chunks", "000001")
	b.awaitListing()
	intact := readText(b.t, file)
	damaged := []byte(intact)
	damaged[20] ^= 1
	require.NoError(b.t, os.WriteFile(file, damaged, 0o600))
	require.Equal(b.t, "status 503", b.result(0))
	return func() { require.NoError(b.t, os.WriteFile(file, []byte(intact), 0o600)) }
}

// reconfigure restarts n1 with a changed configuration.
func (b *historyBed) reconfigure(change func(*server.Config)) {
	b.stop(0)
	change(&b.nodes[0].cfg)
	b.start(0)
	b.settle()
}

func stopsGateway(b *historyBed) func() {
	gateway := apitest.NewGateway(b.t)
	b.reconfigure(func(c *server.Config) { c.StoreGateway.Shards = [][]string{{gateway.Address}} })
	gateway.Stop()
	return func() { gateway.Restart(apitest.Flags{}) }
}

func failsAlertmanager(b *historyBed) func() {
	var down atomic.Bool
	alertmanager := testkit.NewServer(b.t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	sections, err := notify.FromURLs(alertmanager.URL)
	require.NoError(b.t, err)
	b.reconfigure(func(c *server.Config) { c.Alertmanagers = sections })
	b.cli(0, "rules", "apply", "--tenant", "a", b.save("shop.yml", "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]"))
	down.Store(true)
	return func() { down.Store(false) }
}

func expiresCertificate(b *historyBed) func() {
	file := filepath.Join(b.t.TempDir(), "web.pem")
	writeCertificate(b.t, file, 0, certificateLife)
	b.reconfigure(func(c *server.Config) {
		c.WebConfig = yamlFile(b.t, fmt.Sprintf("tls_server_config: {cert_file: %q, key_file: %[1]q}", file))
	})
	writeCertificate(b.t, file, 0, time.Second)
	return func() { writeCertificate(b.t, file, 0, certificateLife) }
}
