package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/powercut"
)

// poweredBed is a cluster whose nodes can lose power, with a ledger of the samples sent to it.
type poweredBed struct {
	*bed
	disks []*powercut.Disk

	mu   sync.Mutex
	off  bool                // whether responses no longer reach the senders
	sent map[sentSample]bool // true if acknowledged
}

// A sentSample has its timestamp in seconds as its value.
type sentSample struct {
	tenant, metric string
	second         float64
}

func (b *poweredBed) plugIn(c *server.Config) {
	b.disks = append(b.disks, new(powercut.Disk))
	c.BootID, c.Fsync = b.disks[len(b.disks)-1].Start()
	c.RepairSettle, c.ChunkFileBytes = 500*time.Millisecond, 1<<16
}

func (b *poweredBed) send(tenant, metric string, second int64, extra ...string) (powered bool) {
	raw := body(sample{labels.FromStrings(append(extra, "__name__", metric)...), second * 1000, float64(second)})
	status, _ := b.post(int(second)%min(3, len(b.nodes)), tenant, snappy.Encode(nil, raw))
	b.mu.Lock()
	defer b.mu.Unlock()
	s := sentSample{tenant, metric, float64(second)}
	b.sent[s] = b.sent[s] || status == http.StatusNoContent && !b.off
	return !b.off
}

// cutUnderLoad cuts the power of all nodes while the tenants receive steady, new, late and repeated
// samples, and samples from an HA pair. The tenant "plain" loses all unsynced bytes.
func (b *poweredBed) cutUnderLoad(tenants ...string) {
	var senders sync.WaitGroup
	for _, tenant := range tenants {
		senders.Go(func() {
			for at, powered := time.Now().Unix(), true; powered; at++ {
				time.Sleep(250 * time.Millisecond)
				b.send(tenant, "steady", at)
				b.send(tenant, fmt.Sprint("born", at), at)
				b.send(tenant, fmt.Sprint("born", at), at-600)
				b.send(tenant, "pair", at, "cluster", "c", "__replica__", "a")
				b.send(tenant, "pair", at, "cluster", "c", "__replica__", "b")
				powered = b.send(tenant, "steady", at)
			}
		})
	}
	time.Sleep(time.Second)
	for i := range 2 {
		b.cutTenant(i, tenants[0]) // starts new segments
	}
	time.Sleep(time.Second)
	b.send("plain", "last", time.Now().Unix())
	b.cut(senders.Wait)
}

// cut cuts the power of all nodes, waits for the senders, and starts the nodes again.
func (b *poweredBed) cut(awaitSenders func()) {
	runs := map[string][]byte{}
	for _, n := range b.nodes {
		path := filepath.Join(n.cfg.DataDir, "tenants", "run.json")
		content, err := os.ReadFile(path)
		require.NoError(b.t, err)
		runs[path] = content
	}
	b.mu.Lock()
	b.off = true
	b.mu.Unlock()
	for _, d := range b.disks {
		d.Kill()
	}
	awaitSenders()
	b.restart(func() {
		for path, content := range runs { // undo the clean shutdown
			require.NoError(b.t, os.WriteFile(path, content, 0o600))
		}
		for i, n := range b.nodes {
			for _, dir := range matches(b.t, filepath.Join(n.cfg.DataDir, "tenants", "plain*")) {
				require.NoError(b.t, b.disks[i].Cut(dir, nil))
			}
			require.NoError(b.t, b.disks[i].Cut(n.cfg.DataDir, rand.New(rand.NewPCG(1, uint64(i)))))
		}
	})
	b.off = false
}

func (b *poweredBed) restart(meanwhile func()) {
	for i := range b.nodes {
		b.stop(i)
	}
	meanwhile()
	for i, n := range b.nodes {
		n.cfg.BootID, n.cfg.Fsync = b.disks[i].Start()
		b.start(i)
	}
}

// check requires that a tenant has no foreign samples. It returns the number of lost samples and the
// query's warnings.
func (b *poweredBed) check(tenant string) (lost int, warnings []string) {
	var answer struct {
		Warnings []string
		Data     struct {
			Result []struct {
				Metric map[string]string
				Values [][2]json.Number
			}
		}
	}
	testkit.Eventually(b.t, "the query succeeds", func() error {
		out, msg, code := b.try(len(b.nodes)-1, "query", "-o", "json", "-t", tenant, `{__name__=~".+"}[2h] offset -10m`)
		if code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return json.Unmarshal([]byte(out), &answer)
	})
	found := map[sentSample]bool{}
	for _, series := range answer.Data.Result {
		for _, point := range series.Values {
			second, err := point[1].Float64()
			require.NoError(b.t, err)
			s := sentSample{tenant, series.Metric["__name__"], second}
			require.Contains(b.t, b.sent, s)
			found[s] = true
		}
	}
	for s, acked := range b.sent {
		if acked && s.tenant == tenant && !found[s] {
			lost++
		}
	}
	require.Greater(b.t, len(found)+lost, 10)
	return lost, answer.Warnings
}

func (b *bed) fsyncSince(tenant string) string {
	var shown admin.Tenant
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "tenant", "show", tenant, "-o", "json")), &shown))
	return shown.FsyncSince
}

func TestOnlyTenantsWithFsyncSurviveAPowerCutOfAllNodes(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b, tenants := &poweredBed{sent: map[sentSample]bool{}}, []string{"created", "changed", "plain"}
				b.bed = slottedBed(t, nodes, 3, 16, b.plugIn)
				b.cli(0, "tenant", "create", "changed", "--ha", "--durability", "write")
				b.cli(0, "tenant", "set", "changed", "--durability", "fsync")
				time.Sleep(12 * time.Second)
				b.cli(0, "tenant", "create", "created", "--ha")
				b.cli(0, "tenant", "create", "plain", "--ha", "--durability", "write")
				b.cutUnderLoad(tenants...)
				check := func(when string) {
					for _, tenant := range tenants {
						lost, warnings := b.check(tenant)
						require.Equal(t, tenant == "plain", lost > 0, "%s lost %d samples %s", tenant, lost, when)
						require.Equal(t, tenant == "plain", len(warnings) > 0, "%s %s: %v", tenant, when, warnings)
					}
				}
				check("after the power cut")

				b.settle()
				b.cli(0, "tenant", "set", "plain", "--durability", "fsync") // too late
				for i := range 30 {
					b.send(tenants[i%3], fmt.Sprint("new", i), time.Now().Unix())
				}
				b.restart(func() {})
				b.settle()
				check("after the repair and a restart")
				if nodes == 3 {
					return
				}
				for i := range 2 {
					b.cli(4, "cluster", "remove", b.nodes[i].cfg.Name)
					b.stop(i)
					b.settle()
				}
				check("after the copying")
			})
		})
	}
}

func TestASingleNodeKeepsAcknowledgedSamplesThroughAPowerCutByDefault(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := &poweredBed{sent: map[sentSample]bool{}}
		b.bed = slottedBed(t, 1, 1, 16, b.plugIn)
		for i := range int64(55) {
			b.send("acme", "m", time.Now().Unix()-100+i)
		}
		b.cut(func() {})
		lost, warnings := b.check("acme")
		require.Zero(t, lost)
		require.Empty(t, warnings)
	})
}

func TestFsyncIsConfirmedWhenAllMembersUseIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, 16)
		b.cli(0, "settings", "set", "tenant_defaults.durability=write")
		b.cli(0, "tenant", "create", "a")
		_, msg, _ := b.try(0, "tenant", "set", "a", "--durability", "always")
		require.Contains(t, msg, "want write or fsync")
		b.stop(2)
		b.cli(0, "settings", "set", "tenant_defaults.durability=fsync")
		time.Sleep(5 * time.Second)
		require.Empty(t, b.fsyncSince("a"))
		b.start(2)
		testkit.Until(t, "the leader confirms", func() bool { return b.fsyncSince("a") != "" })
		since := b.fsyncSince("a")
		time.Sleep(2 * time.Second)
		b.cli(0, "tenant", "set", "a", "--retention", "30d")
		require.Equal(t, since, b.fsyncSince("a"))
		b.cli(0, "settings", "set", "tenant_defaults.durability=write")
		require.Empty(t, b.fsyncSince("a"))
	})
}
