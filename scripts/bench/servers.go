package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// server is a system under test: Prometheus, or a cluster of muster, Thanos or VictoriaMetrics.
type server struct {
	name    string
	dir     string // data directory
	url     string // base URL for queries
	tenant  string // tenant of the queries, if not the default of the benchmark
	targets []load.Target
	pids    []int

	connections int // concurrent requests of getAll, if not browserConnections
}

// musterOf returns the server for a running muster cluster. The first node serves the queries.
func musterOf(f *fleet.Fleet) *server {
	s := &server{name: fmt.Sprintf("muster, %d", len(f.Nodes)), dir: f.Nodes[0].Dir, url: "http://" + f.Nodes[0].Write, targets: load.TargetsOf(f.Nodes)}
	for _, n := range f.Nodes {
		s.pids = append(s.pids, n.PID())
	}
	return s
}

func startMuster(ctx context.Context, o options, nodes int, flags ...string) (*fleet.Fleet, error) {
	return fleet.Start(ctx, fleet.Config{
		Binary: o.binary, Dir: filepath.Join(o.dir, strconv.Itoa(nodes)), Nodes: nodes, Factor: min(o.factor, nodes), Args: append([]string{"--grpc.tls", "off"}, flags...),
	})
}

// peer is a server of another project, such as Prometheus or Thanos.
type peer struct {
	server
	processes []*exec.Cmd
	onLaunch  func(pid int) // may be nil
}

// start launches one more process of a third-party server, and waits until it reports
// ready at the given address.
func (p *peer) start(ctx context.Context, address, binary string, args ...string) error {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stderr = os.Stderr
	return p.launch(ctx, cmd, "http://"+address+"/-/ready")
}

// launch starts a command, and waits until a URL responds with 200.
func (p *peer) launch(ctx context.Context, cmd *exec.Cmd, readyURL string) error {
	if err := cmd.Start(); err != nil {
		return err
	}
	p.processes, p.pids = append(p.processes, cmd), append(p.pids, cmd.Process.Pid)
	if p.onLaunch != nil {
		p.onLaunch(cmd.Process.Pid)
	}
	return fleet.AwaitWithin(ctx, 5*time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		_, err := (&server{url: readyURL}).get(ctx, "", io.Discard)
		return err
	})
}

func (p *peer) stop() {
	for _, cmd := range p.processes {
		_, _ = cmd.Process.Kill(), cmd.Wait()
	}
}

// shutDown is like stop, but lets the processes save their data.
func (p *peer) shutDown() (err error) {
	for _, cmd := range slices.Backward(p.processes) {
		err = errors.Join(err, cmd.Process.Signal(os.Interrupt), cmd.Wait())
	}
	p.processes, p.pids = nil, nil
	return err
}

// prometheusRuleFile is relative to options.dir.
const prometheusRuleFile = "rules.yml"

// startPrometheus starts a Prometheus server that accepts remote write, and evaluates prometheusRuleFile if it exists.
func (p *peer) startPrometheus(ctx context.Context, o options) error {
	return p.startPrometheusWith(ctx, o, "rule_files: ["+prometheusRuleFile+"]\n")
}

func (p *peer) startPrometheusWith(ctx context.Context, o options, configText string, flags ...string) error {
	config := filepath.Join(o.dir, "prometheus.yml")
	if err := os.WriteFile(config, []byte(configText), 0o600); err != nil {
		return err
	}
	free, err := freeAddresses(ctx, 1)
	if err != nil {
		return err
	}
	p.name, p.dir, p.url = "Prometheus", filepath.Join(o.dir, "prometheus"), "http://"+free[0]
	p.targets = []load.Target{{Name: p.name, URL: p.url + "/api/v1/write"}}
	return p.start(ctx, free[0], o.prometheus, append(flags, "--config.file="+config, "--storage.tsdb.path="+p.dir,
		"--web.listen-address="+free[0], "--web.enable-remote-write-receiver", "--storage.tsdb.retention.time="+peerRetention, quiet)...)
}

// quiet is the flag that limits the logs of Prometheus and Thanos to errors.
const quiet = "--log.level=error"

// peerRetention covers the oldest samples of any benchmark.
const peerRetention = "91d"

// peerNodes is the number of storage nodes, and the replication factor, of other projects' clusters.
const peerNodes = 3

// startThanos starts Thanos receivers that each store every sample, and calls the fill callback to
// write the data. It starts the Querier afterwards, because a running Querier discovers new tenants
// only after a delay.
func (p *peer) startThanos(ctx context.Context, o options, fill func(*server) error) error {
	const n = peerNodes
	free, err := freeAddresses(ctx, 4*n+2)
	if err != nil {
		return err
	}
	stores, pages, writes, unused, querier := free[:n], free[n:], free[2*n:], free[3*n:], free[4*n:]
	p.name, p.dir, p.url = fmt.Sprintf("Thanos, %d", n), filepath.Join(o.dir, "thanos"), "http://"+querier[0]
	ring, err := json.Marshal([]map[string][]string{{"endpoints": stores}})
	if err != nil {
		return err
	}
	query := []string{"query", "--http-address=" + querier[0], "--grpc-address=" + querier[1], "--query.replica-label=replica", "--no-query.partial-response", "--query.timeout=10m", quiet}
	for i, store := range stores {
		if err := p.start(ctx, pages[i], o.thanos, "receive", "--tsdb.path="+filepath.Join(p.dir, strconv.Itoa(i)), fmt.Sprintf(`--label=replica="%d"`, i),
			"--grpc-address="+store, "--http-address="+pages[i], "--remote-write.address="+writes[i], "--receive.capnproto-address="+unused[i],
			"--receive.local-endpoint="+store, "--receive.hashrings="+string(ring), "--receive.replication-factor="+strconv.Itoa(n), quiet); err != nil {
			return err
		}
		p.targets = append(p.targets, load.Target{Name: store, URL: "http://" + writes[i] + "/api/v1/receive"})
		query = append(query, "--endpoint="+store)
	}
	if err := fill(&p.server); err != nil {
		return err
	}
	if err := p.start(ctx, querier[0], o.thanos, query...); err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		var page strings.Builder
		_, err := p.get(ctx, "/api/v1/stores", &page)
		if strings.Count(page.String(), `"`+cmp.Or(p.tenant, tenant)+`"`) < n {
			return errors.Join(err, fmt.Errorf("the Querier does not know all receivers: %s", page.String()))
		}
		return nil
	})
}

// startVictoriaMetrics runs a cluster of three vmstorage nodes, one vminsert and one vmselect, and
// calls the fill callback to write the data.
func (p *peer) startVictoriaMetrics(ctx context.Context, o options, fill func(*server) error) error {
	// Without these flags vmselect would hide the last 30 s, answer repeated queries from its cache,
	// and refuse to list more than 30,000 series.
	pages, err := p.launchVictoriaMetrics(ctx, o, peerNodes, "-search.latencyOffset=1ms", "-search.disableCache", "-search.maxSeries="+strconv.Itoa(2*o.series))
	if err != nil {
		return err
	}
	if err := fill(&p.server); err != nil {
		return err
	}
	for _, page := range pages { // new series are not searchable until they are flushed
		if err := trigger(ctx, "http://"+page+"/internal/force_flush"); err != nil {
			return err
		}
	}
	return nil
}

// launchVictoriaMetrics starts n vmstorage replicas, one vminsert and one vmselect. It returns the replicas' HTTP addresses.
func (p *peer) launchVictoriaMetrics(ctx context.Context, o options, n int, selectFlags ...string) ([]string, error) {
	free, err := freeAddresses(ctx, 3*n+2)
	if err != nil {
		return nil, err
	}
	pages, inserts, selects, vminsert, vmselect := free[:n], free[n:2*n], free[2*n:3*n], free[3*n], free[3*n+1]
	p.name, p.dir, p.url = fmt.Sprintf("VictoriaMetrics, %d", n), filepath.Join(o.dir, "victoriametrics"), "http://"+vmselect+"/select/0/prometheus"
	p.targets = []load.Target{{Name: "vminsert", URL: "http://" + vminsert + "/insert/0/prometheus/api/v1/write"}}
	start := func(program, address string, args ...string) error {
		return p.start(ctx, address, filepath.Join(o.victoriaMetrics, program), append(args, "-httpListenAddr="+address, "-loggerLevel=ERROR")...)
	}
	for i, page := range pages {
		if err := start("vmstorage", page, "-storageDataPath="+filepath.Join(p.dir, strconv.Itoa(i)), "-vminsertAddr="+inserts[i], "-vmselectAddr="+selects[i],
			"-retentionPeriod="+peerRetention); err != nil {
			return nil, err
		}
	}
	factor := "-replicationFactor=" + strconv.Itoa(n)
	if err := start("vminsert", vminsert, factor, "-storageNode="+strings.Join(inserts, ",")); err != nil {
		return nil, err
	}
	// Without deduplication vmselect would count each replica.
	selectFlags = append(selectFlags, factor, "-storageNode="+strings.Join(selects, ","), "-dedup.minScrapeInterval=1ms", "-search.denyPartialResponse", "-search.maxQueryDuration=10m")
	if err := start("vmselect", vmselect, selectFlags...); err != nil {
		return nil, err
	}
	return pages, nil
}

// startPeerCluster starts a Thanos or VictoriaMetrics cluster. Once the cluster accepts writes, it
// calls the fill callback to write the data.
type startPeerCluster func(p *peer, ctx context.Context, o options, fill func(*server) error) error

// peerClusters returns the clusters of other projects whose programs are installed.
func (o options) peerClusters() (all []startPeerCluster) {
	if o.thanos != "" {
		all = append(all, (*peer).startThanos)
	}
	if o.victoriaMetrics != "" {
		all = append(all, (*peer).startVictoriaMetrics)
	}
	return all
}

// freeAddresses returns n distinct unused loopback addresses.
func freeAddresses(ctx context.Context, n int) (all []string, err error) {
	var open []net.Listener
	for range n {
		l, failed := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		if err = failed; err != nil {
			break
		}
		open, all = append(open, l), append(all, l.Addr().String())
	}
	for _, l := range open {
		err = errors.Join(err, l.Close())
	}
	return all, err
}

// client keeps an idle connection for each concurrent request.
var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true}}

// get copies the response body of a GET request to the writer, and returns its length.
func (s *server) get(ctx context.Context, path string, to io.Writer) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+path, nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("THANOS-TENANT", cmp.Or(s.tenant, tenant))
	req.Header.Set("Cache-Control", "no-store") // repeated queries must read their samples again
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1000))
		return 0, fmt.Errorf("%s: %s", resp.Status, text)
	}
	return io.Copy(to, resp.Body)
}

func (s *server) usage() (sum fleet.Usage) {
	for _, pid := range s.pids {
		add(&sum, pid)
	}
	return sum
}

// anonymousRSS ignores the processes that have exited.
func (s *server) anonymousRSS() (sum int64) {
	for _, pid := range s.pids {
		bytes, _ := fleet.OwnMemoryOf(pid)
		sum += bytes
	}
	return sum
}

// sum returns the sum of an instant query's values.
func (s *server) sum(ctx context.Context, params url.Values) (int64, error) {
	var body bytes.Buffer
	if _, err := s.get(ctx, "/api/v1/query?"+params.Encode(), &body); err != nil {
		return 0, err
	}
	return fleet.SumOf(body.Bytes())
}

// countSamples returns the number of samples since the given time. It queries one metric name at a
// time to keep the queries small.
func (s *server) countSamples(ctx context.Context, since time.Time) (total int64, err error) {
	for i := range load.Names {
		query := fmt.Sprintf("sum(count_over_time(%s[%ds]))", load.Name(i), int(time.Since(since).Seconds())+2)
		n, err := s.sum(ctx, url.Values{"query": {query}})
		if err != nil {
			return 0, err
		}
		total += n
	}
	return total, nil
}
