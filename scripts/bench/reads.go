package main

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// readRounds is how many samples each series has when it is read: five minutes.
const readRounds = 20

// reads are what is measured: a path of Prometheus' API, and its parameter.
var reads = []struct{ name, path, parameter, value string }{
	{"count", "query", "query", `count({__name__=~".+"})`},
	{"sum by", "query", "query", `sum by (job) ({__name__=~".+"})`},
	{"rate", "query", "query", `sum(rate({__name__="` + load.Name(0) + `"}[5m]))`},
	{"series", "series", "match[]", `{__name__=~".+"}`},
	{"label values", "label/pod/values", "match[]", `{__name__=~".+"}`},
}

// server is what answers queries: the first of its processes.
type server struct {
	name string
	url  string
	pids []int
}

// cost is what a read takes, over all processes of a server.
type cost struct {
	wall, cpu time.Duration
	memory    int64 // how much the resident memory grew at most
}

// measureReads writes the same series to Prometheus and to each cluster, and asks both in turn.
func measureReads(ctx context.Context, o options) error {
	dir, err := os.MkdirTemp("", "muster-bench")
	if err != nil {
		return err
	}
	if o.keep {
		fmt.Fprintln(os.Stderr, "data in", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	start := time.Now().UnixMilli() - readRounds*step
	var peers []server
	if o.prometheus != "" {
		peer, stop, err := startPrometheus(ctx, o.prometheus, filepath.Join(dir, "prometheus"))
		if err != nil {
			return err
		}
		defer stop()
		if err := fill(ctx, o, start, []load.Target{{Name: peer.name, URL: peer.url + "/api/v1/write"}}); err != nil {
			return err
		}
		peers = append(peers, peer)
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "nodes\tread\ttime\tCPU\tmemory\tPrometheus' time\tCPU\tmemory\tCPU against it")
	for _, nodes := range o.nodes {
		if err := readCluster(ctx, w, o, fleet.Config{
			Binary: o.binary, Dir: filepath.Join(dir, strconv.Itoa(nodes)), Nodes: nodes, Factor: min(o.factor, nodes), Args: []string{"--grpc.tls", "off"},
		}, start, peers); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return w.Flush()
}

// fill writes the samples that are read.
func fill(ctx context.Context, o options, start int64, targets []load.Target) error {
	l, err := newLoad(targets, o)
	if err != nil {
		return err
	}
	defer l.Close()
	l.Closed(ctx, l.Rounds(0, readRounds, func(round int) int64 { return start + int64(round)*step }))
	if got, want := l.Take().Samples(), int64(o.series)*readRounds; got != want {
		return fmt.Errorf("%s has acknowledged %d of %d samples", targets[0].Name, got, want)
	}
	return fleet.Rest(ctx, time.Second) // the last replica may still be writing
}

// readCluster prints a row for each read.
func readCluster(ctx context.Context, w io.Writer, o options, cfg fleet.Config, start int64, peers []server) error {
	f, err := fleet.Start(ctx, cfg)
	if err != nil {
		return err
	}
	defer f.Stop()
	if err := fill(ctx, o, start, load.TargetsOf(f.Nodes)); err != nil {
		return err
	}
	own := server{name: "muster", url: "http://" + f.Nodes[0].Write}
	for _, n := range f.Nodes {
		own.pids = append(own.pids, n.PID())
	}
	at := strconv.FormatInt(start/1000+readRounds*step/1000, 10)
	for _, r := range reads {
		costs, err := inTurn(ctx, o.times, append([]server{own}, peers...), r.path+"?"+url.Values{r.parameter: {r.value}, "time": {at}}.Encode())
		if err != nil {
			return fmt.Errorf("%s: %w", r.name, err)
		}
		fmt.Fprintf(w, "%d\t%s\t%v", cfg.Nodes, r.name, costs[0])
		for _, peer := range costs[1:] {
			fmt.Fprintf(w, "\t%v\t%.2f", peer, costs[0].cpu.Seconds()/peer.cpu.Seconds())
		}
		fmt.Fprintln(w)
	}
	chunks := 0
	door, err := server{pids: own.pids[:1]}.measure(o.times, func() error {
		chunks = 0
		return f.Nodes[0].Series(ctx, &storepb.SeriesRequest{
			MaxTime: math.MaxInt64, ResponseBatchSize: 64, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "__name__", Value: ".+"}},
		}, func(s *storepb.Series) error { chunks += len(s.GetChunks()); return nil })
	})
	fmt.Fprintf(w, "%d\tstore door\t%v\t%.0f chunks a CPU-second\n", cfg.Nodes, door, float64(chunks)/door.cpu.Seconds())
	return err
}

// minTurn is how long a turn lasts at least: the system counts processor time in hundredths of a second.
const minTurn = 300 * time.Millisecond

// inTurn asks the servers one after the other, so many times, and returns the mean cost for each. Their
// answers must be about equally long: notes and the last digits of sums may differ.
func inTurn(ctx context.Context, times int, servers []server, path string) ([]cost, error) {
	costs, sizes := make([]cost, len(servers)), make([]int64, len(servers))
	for range times {
		for i, s := range servers {
			c, err := s.measure(1, func() (err error) {
				sizes[i], err = s.get(ctx, path)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", s.name, err)
			}
			costs[i] = cost{costs[i].wall + c.wall/time.Duration(times), costs[i].cpu + c.cpu/time.Duration(times), max(costs[i].memory, c.memory)}
			if math.Abs(float64(sizes[i]-sizes[0])) > 1000+0.05*float64(sizes[0]) {
				return nil, fmt.Errorf("%s answers with %d bytes, %s with %d", servers[0].name, sizes[0], s.name, sizes[i])
			}
		}
	}
	return costs, nil
}

// get reads an answer of the query API, and returns its length.
func (s server) get(ctx context.Context, path string) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+"/api/v1/"+path, nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("THANOS-TENANT", tenant)
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1000))
		return 0, fmt.Errorf("%s: %s", resp.Status, text)
	}
	return io.Copy(io.Discard, resp.Body)
}

// measure returns what one call of read costs. It makes at least so many.
func (s server) measure(least int, read func() error) (c cost, err error) {
	before, began, calls := s.usage(), time.Now(), 0
	done, peak := make(chan struct{}), make(chan int64)
	go func() {
		for most := before.RSS; ; most = max(most, s.usage().RSS) {
			select {
			case <-done:
				peak <- most
				return
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	for ; err == nil && (calls < least || time.Since(began) < minTurn); calls++ {
		err = read()
	}
	c.wall = time.Since(began) / time.Duration(calls)
	close(done)
	c.memory = <-peak - before.RSS
	c.cpu = (s.usage().CPU() - before.CPU()) / time.Duration(calls)
	return c, err
}

func (s server) usage() (sum fleet.Usage) {
	for _, pid := range s.pids {
		add(&sum, pid)
	}
	return sum
}

// String gives three columns.
func (c cost) String() string {
	return fmt.Sprintf("%v\t%v\t+%d MiB", c.wall.Round(100*time.Microsecond), c.cpu.Round(100*time.Microsecond), c.memory>>20)
}
