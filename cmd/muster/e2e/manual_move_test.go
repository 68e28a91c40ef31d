//go:build integration

package e2e

import (
	"fmt"
	"math"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	movePage       = "docs/move-to-muster.md"
	thanosMovePage = "docs/move-from-thanos.md"
)

// move is a cluster to which real programs move the metrics of a shop. The shop has a stock of 10 in two series.
type move struct {
	*bed
	muster, shop string // addresses
	orders       atomic.Int64
	hosts        int
}

func newMove(t *testing.T) *move {
	testkit.Program(t, "prometheus")
	testkit.Program(t, "curl")
	bucket := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
	m := &move{bed: slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
		c.Bucket = []byte(bucket)
		c.Purge.CountInterval = 3 * time.Second
	})}
	m.save("bucket.yaml", bucket)
	m.muster = m.nodes[0].cfg.Write
	m.shop = testkit.NewServer(t, http.HandlerFunc(m.serveShop)).Listener.Addr().String()
	m.cli(0, "tenant", "create", "team-a")
	m.cli(0, "settings", "set", "default_tenant=team-a")
	return m
}

func (m *move) newAddress() string {
	m.hosts++
	return freeAddress(m.t, fmt.Sprintf("%s.%d", m.net, 10+m.hosts))
}

// sell adds 30 orders between scrapes of the given servers, and returns a later time.
func (m *move) sell(addresses ...string) time.Time {
	m.awaitScrapes(addresses...)
	m.orders.Add(30)
	return m.awaitScrapes(addresses...)
}

// follow runs commands of the manual on the machine of a Prometheus. None may warn.
func (p *oldPrometheus) follow(commands []string) {
	require.NotEmpty(p.t, commands)
	for _, line := range commands {
		if command, found := strings.CutPrefix(line, "muster "); found {
			out, msg, code := p.try(0, shellWords(strings.Replace(command, "old/", filepath.Join(p.home, "old"), 1))...)
			require.Zero(p.t, code, msg)
			require.NotContains(p.t, msg, "warning")
			p.t.Logf("%s\n%s%s", line, msg, out)
			continue
		}
		cmd := exec.CommandContext(p.t.Context(), "bash", "-ec", strings.Replace(line, "localhost:9090", p.address, 1))
		cmd.Dir = p.home
		out, err := cmd.CombinedOutput()
		require.NoError(p.t, err, "%s: %s", line, out)
	}
}

// agrees compares a server with the old Prometheus at the given times. The increase may differ by a fraction.
func (p *oldPrometheus) agrees(address string, tolerance float64, times ...time.Time) {
	for _, at := range times {
		for expr, allowed := range map[string]float64{"sum(stock)": 0, "count(stock)": 0, "sum(increase(orders_total[1h]))": tolerance} {
			testkit.Eventually(p.t, expr, func() error {
				want, err := p.number(p.address, expr, at) // a scrape from before that time may still be running
				require.NoError(p.t, err)
				require.Positive(p.t, want)
				got, err := p.number(address, expr, at)
				if err == nil && math.Abs(got-want) > want*(allowed+1e-9) {
					return fmt.Errorf("got %v at %v, want %v", got, at, want)
				}
				return err
			})
		}
	}
}

// extrapolation bounds the difference between the increases of two scrapers with at least eight samples.
const extrapolation = 0.25

func (m *move) remoteWrite() string {
	return fmt.Sprintf("remote_write: [{url: 'http://%s/api/v1/receive', queue_config: {batch_send_deadline: 200ms, max_backoff: 500ms}}]", m.muster)
}

func TestMovingAPrometheusAsTheManualSays(t *testing.T) {
	t.Parallel()
	m := newMove(t)
	p := m.startPrometheus("global: {external_labels: {site: ams}}", "")
	before := m.sell(p.address)
	p.reload(m.remoteWrite())
	during := m.sell(p.address, m.muster)
	p.follow(commandsIn(sectionOf(t, movePage, "From Prometheus")))
	p.agrees(m.muster, 0, before, during, m.awaitScrapes(m.muster))
}

func TestMovingAPairAsTheManualSays(t *testing.T) {
	t.Parallel()
	m := newMove(t)
	a := m.startPrometheus("global: {external_labels: {cluster: eu, __replica__: a}}", "")
	b := m.startPrometheus("global: {external_labels: {cluster: eu, __replica__: b}}", "")
	before := m.sell(a.address, b.address)
	commands := commandsIn(readDoc(t, "docs/pair.md"))
	a.follow(commands[:1])
	b.reload(m.remoteWrite()) // b becomes the preferred sender, so a's samples differ from the tenant's
	m.awaitScrapes(m.muster)
	a.reload(m.remoteWrite())
	during := m.sell(a.address, m.muster)
	for _, p := range []*oldPrometheus{a, b} {
		p.follow(commandsIn(sectionOf(t, movePage, "From Prometheus"))[:2])
		p.follow(commands[1:])
	}
	after := m.awaitScrapes(m.muster)
	a.agrees(m.muster, extrapolation, before, during, after)

	value, err := m.evaluate(m.muster, "orders_total[1h]", after)
	require.NoError(t, err)
	require.Len(t, value, 1)
	samples := value.(model.Matrix)[0].Values
	seconds := samples[len(samples)-1].Timestamp.Sub(samples[0].Timestamp).Seconds()
	require.Less(t, float64(len(samples)), seconds+4, "both servers' samples are stored: %v", samples)
}

func TestMovingFromARealThanosReceiveAsTheManualSays(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	m := newMove(t)
	write, store, querier := m.newAddress(), m.newAddress(), m.newAddress()
	startReceiver := func() *exec.Cmd {
		return startProgram(t, m.dir, "thanos", "receive", "--tsdb.path=receive", "--objstore.config-file=bucket.yaml", "--receive.default-tenant-id=team-a",
			"--remote-write.address="+write, "--grpc-address="+store, "--http-address="+m.newAddress(), "--receive.capnproto-address="+m.newAddress(),
			`--label=receive_replica="0"`, `--label=receive_cluster="eu1"`)
	}
	receiver := startReceiver()
	section := sectionOf(t, thanosMovePage, "3. Query both")
	args := []string{"query", "--http-address=" + querier, "--grpc-address=" + m.newAddress(), "--endpoint=" + store, "--endpoint=" + m.nodes[0].cfg.GRPC}
	args = append(args, regexp.MustCompile(`--query.replica-label=\w+`).FindAllString(section, -1)...)
	startProgram(t, m.dir, "thanos", args...)

	config := fencedBlock.FindStringSubmatch(sectionOf(t, thanosMovePage, "4. Move the senders"))[2]
	lines := strings.SplitAfterN(strings.NewReplacer("thanos-receive:19291", write, "n1:19291", m.muster).Replace(config), "\n", 3)
	header, toThanos, toMuster := lines[0], lines[1], lines[2]
	p := m.startPrometheus("", header+toThanos)
	before := m.sell(p.address, querier)
	for _, command := range musterCommandsIn(section) {
		m.cli(0, command...)
	}
	p.reload(header + toThanos + toMuster)
	during := m.sell(m.muster)
	p.reload(header + toMuster)
	after := m.awaitScrapes(m.muster)
	p.agrees(querier, extrapolation, before, during, after) // a Querier skips samples when it changes replicas

	// A restart replaces the manual's wait for the last block. The receiver writes that block when it stops, but
	// Thanos 0.42.2 uploads it only after its next start.
	require.NoError(t, receiver.Process.Signal(syscall.SIGTERM))
	require.NoError(t, receiver.Wait())
	startReceiver()
	p.agrees(m.muster, 0, before, during, after)
	m.cli(0, "settings", "set", "ignored_external_labels=")
	doubled, err := m.number(m.muster, "sum(stock)", during)
	require.NoError(t, err)
	require.InDelta(t, 20, doubled, 0)
	testkit.Until(t, "the status names the label", func() bool {
		out, msg, _ := m.try(0, "cluster", "status")
		return strings.Contains(out+msg, "receive_cluster")
	})
}
