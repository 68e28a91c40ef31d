package bucketmodel

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	tenant = "t"
	day    = 24 * time.Hour
	window = 2 * time.Hour
	// round is the shortest interval of the nodes' periodic jobs.
	round = time.Minute
	// election lets the first election end before the CLI's timeout of two minutes.
	election = 55 * time.Second
	// chunkFileBytes is small, because chunk files are preallocated.
	chunkFileBytes = 4 << 10
)

// slowTiming saves the CPU time of an idle node, and lets a node trust its clock soon after a downtime.
var slowTiming = timing.Timing{
	Heartbeat: election, Election: election, Lease: election, Commit: time.Hour, Report: round, Round: 2 * round, Batch: time.Hour, MinInterval: round,
	Fresh: 3 * round, Wait: round, Ask: 5 * round, Patience: 10 * round, Hold: 10 * round, ClockStep: 2 * round,
	SnapshotInterval: time.Hour, Certificate: 1000 * day,
}

// disk is a data directory or its backup.
type disk struct {
	dir string
	// uploaded holds the samples that this directory has uploaded, or could know of from a listing.
	uploaded sampleSet
}

// node is a machine with a cluster of one node.
type node struct {
	*server.Node // nil while the node is stopped
	disk
	name, host string
	bucket     *bucket
	shutDown   func() error
	checked    *catalogue.Catalogue
}

func (n *node) connection() connection { return connection{n.bucket, n.uploaded} }

func (n *node) key() tsdb.Key {
	return tsdb.Key{Tenant: tenant, Incarnation: n.Cluster.State().Tenant(tenant).GetIncarnation()}
}

func (w *world) newDir() string {
	dir, err := os.MkdirTemp(w.Dir, "")
	require.NoError(w.t, err)
	return dir
}

func (w *world) copyDisk(from disk, dir string) disk {
	require.NoError(w.t, os.CopyFS(dir, os.DirFS(from.dir)))
	return disk{dir, maps.Clone(from.uploaded)}
}

func (w *world) newNode(d disk) *node {
	w.machines++
	return &node{disk: d, name: fmt.Sprint("machine", w.machines), host: w.Host(w.machines), bucket: w.right}
}

func (w *world) configOf(n *node) server.Config {
	log := slog.New(slog.DiscardHandler)
	if *logsFlag {
		log = slog.New(slog.NewTextHandler(w.journal, nil)).With("machine", n.name)
	}
	return server.Config{
		Name: "n1", DataDir: n.dir, Version: "model", Log: log, Timing: slowTiming,
		Advertise: n.host, Write: n.host + ":19291", HTTP: n.host + ":10902", GRPC: n.host + ":10901", Peer: n.host + ":19391",
		TenantHeader: "THANOS-TENANT", StoreTLS: server.StoreTLS{Mode: "off"},
		BlockDuration: window, ChunkFileBytes: chunkFileBytes, BallastBytes: -1,
		// The directory only gives the bucket an address.
		Bucket:     []byte("type: FILESYSTEM\nconfig:\n  directory: " + filepath.Join(w.Dir, n.bucket.name)),
		WrapBucket: func(objstore.Bucket) objstore.Bucket { return n.connection() },
	}
}

func (w *world) start(n *node) {
	w.changed = time.Now()
	require.NoError(w.t, os.MkdirAll(filepath.Join(w.Dir, n.bucket.name), 0o700))
	running, err := server.New(w.configOf(n))
	require.NoError(w.t, err)
	require.NoError(w.t, running.Open(context.Background()))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- running.Run(ctx) }()
	n.Node = running
	n.shutDown = func() error {
		cancel()
		return errors.Join(<-done, running.Close())
	}
	if n.Cluster.State().Cluster() == nil {
		_, err := w.command("cluster", "init", "--replication-factor=1", "--tenant-auth=header", "--slots=64")
		require.NoError(w.t, err)
	}
	w.await(n.name+" does not start", func() error {
		if !n.StateConfirmed.Load() {
			return errors.New("no leader")
		}
		return n.Ready.Err()
	})
}

func (w *world) stop(n *node) {
	if n.Node != nil {
		w.Client.CloseIdleConnections()
		n.Node = nil
		require.NoError(w.t, n.shutDown())
	}
}

// command runs the CLI on the primary node, and returns its output. A fault may make it fail.
func (w *world) command(args ...string) ([]byte, error) {
	w.detail("muster %s", strings.Join(args, " "))
	ctx, cancel := context.WithTimeout(context.Background(), 10*round)
	defer cancel()
	var out, messages bytes.Buffer
	code := cli.Run(ctx, slices.Concat([]string{"muster"}, args, []string{"-o", "json", "--data-dir", w.primary.dir}), &out, &messages)
	if code == 0 {
		return out.Bytes(), nil
	}
	err := fmt.Errorf("exit code %d: %s", code, strings.Join(strings.Fields(messages.String()+out.String()), " "))
	w.detail("%.300v", err)
	return out.Bytes(), err
}

// result is the response to a query. A failed query is not complete.
type result struct {
	samples  sampleSet
	complete bool
	messages []string
}

// query returns a node's samples in an inclusive time range.
func (w *world) query(n *node, fromMs, toMs int64) result {
	form := url.Values{"query": {fmt.Sprintf(`{__name__=~".+"}[%dms]`, toMs-fromMs+1)}, "time": {model.Time(toMs).String()}}
	req, err := http.NewRequest(http.MethodGet, "http://"+n.host+":19291/api/v1/query?"+form.Encode(), nil)
	require.NoError(w.t, err)
	req.Header.Set("THANOS-TENANT", tenant)
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := w.Client.Do(req)
	require.NoError(w.t, err)
	defer resp.Body.Close()
	var body struct {
		Data     struct{ Result model.Matrix }
		Error    string
		Warnings []string
	}
	require.NoError(w.t, json.NewDecoder(resp.Body).Decode(&body))
	out := result{samples: sampleSet{}, messages: append(body.Warnings, body.Error)}
	out.complete, _ = strconv.ParseBool(resp.Header.Get("Muster-Complete"))
	for _, series := range body.Data.Result {
		for _, point := range series.Values {
			require.Equal(w.t, float64(point.Timestamp), float64(point.Value))
			out.samples[sample{string(series.Metric["__name__"]), int64(point.Timestamp)}] = true
		}
	}
	return out
}

func (w *world) queryAll(n *node) result {
	return w.query(n, w.created.UnixMilli(), time.Now().UnixMilli())
}

// oldestLocal returns the start of a node's oldest local block.
func oldestLocal(n *node) int64 {
	oldest := int64(math.MaxInt64)
	blocks, _ := tsdb.BlocksIn(n.TSDB.Path(n.key()))
	for _, b := range blocks {
		oldest = min(oldest, b.MinTime)
	}
	return oldest
}
