//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/miniotest"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
)

// newS3Bucket returns the configuration of an empty bucket: with versioning in MinIO if minio is on the PATH,
// and otherwise in a directory.
func newS3Bucket(t *testing.T) string {
	if _, err := exec.LookPath("minio"); err != nil {
		return fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
	}
	return miniotest.Start(t).NewBucket(t, true)
}

func openBucket(t *testing.T, conf string) objstore.Bucket {
	bkt, err := bucket.Open([]byte(conf), slog.New(slog.DiscardHandler), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = bkt.Close() })
	return bkt
}

// uploadBlock uploads samples as one block with the given external labels, and returns the
// directory of a local copy.
func uploadBlock(t *testing.T, to objstore.Bucket, external map[string]string, samples []sample) string {
	parent := t.TempDir()
	w, err := promtsdb.NewBlockWriter(slog.New(slog.DiscardHandler), parent, (4 * time.Hour).Milliseconds())
	require.NoError(t, err)
	app := w.Appender(t.Context())
	for _, s := range samples {
		if _, err := app.Append(0, s.labels, s.t, s.v); err != nil {
			t.Fatal(err)
		}
	}
	require.NoError(t, app.Commit())
	id, err := w.Flush(t.Context())
	require.NoError(t, err)
	require.NoError(t, w.Close())
	dir := filepath.Join(parent, id.String())
	var meta layout.Meta
	require.NoError(t, json.Unmarshal([]byte(readText(t, filepath.Join(dir, "meta.json"))), &meta))
	meta.Thanos = layout.Thanos{Labels: external, Source: "receive"}
	text, err := json.Marshal(meta)
	require.NoError(t, err)
	for _, name := range []string{"chunks/000001", "index"} {
		require.NoError(t, to.Upload(t.Context(), id.String()+"/"+name, strings.NewReader(readText(t, filepath.Join(dir, name)))))
	}
	require.NoError(t, to.Upload(t.Context(), id.String()+"/meta.json", bytes.NewReader(text)))
	return dir
}

// startGateway runs a Store Gateway that has loaded the bucket's current blocks.
func (b thanosBed) startGateway(address string) (process *os.Process, stop func()) {
	api := freeAddress(b.t, b.net+".9")
	cmd := b.startThanos([]string{"store", "--objstore.config-file", "bucket.yaml", "--grpc-address", address, "--http-address", api, "--ignore-deletion-marks-delay=0s"})
	testkit.Eventually(b.t, "the gateway listens", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	return cmd.Process, func() { _ = cmd.Process.Kill(); _, _ = cmd.Process.Wait() }
}

// get returns the body of a successful query API response for a tenant.
func (b thanosBed) get(address, tenant, path string, form url.Values) (string, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+address+"/api/v1/"+path+"?"+form.Encode(), nil)
	require.NoError(b.t, err)
	req.Header.Set("THANOS-TENANT", tenant)
	req.Header.Set("Cache-Control", "no-store") // repeated queries must reach the gateway
	resp, err := b.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK || bytes.Contains(text, []byte(`"warnings"`)) {
		return "", fmt.Errorf("%s: %s", resp.Status, text)
	}
	return string(text), err
}

// exact waits until count_over_time and increase give the results that the samples imply. The
// wait is for Queriers that have not connected to their endpoints yet.
func (b thanosBed) exact(what, address, selector string, samples []sample) {
	b.t.Helper()
	samples = slices.SortedFunc(slices.Values(samples), func(a, b sample) int { return int(a.t - b.t) })
	increase := 0.0
	for i, s := range samples[1:] {
		increase += s.v
		if s.v >= samples[i].v {
			increase -= samples[i].v
		}
	}
	last := samples[len(samples)-1].t
	for function, want := range map[string]float64{"count_over_time": float64(len(samples)), "increase": increase} {
		testkit.Eventually(b.t, function+" is exact "+what, func() error {
			text, err := b.get(address, "team-a", "query", url.Values{
				"query": {fmt.Sprintf("round(sum(%s(%s[%dms])), 0.5)", function, selector, last-samples[0].t+1)}, "time": {fmt.Sprint(last / 1000)},
			})
			if err == nil && !strings.Contains(text, `,"`+strconv.FormatFloat(want, 'f', -1, 64)+`"]`) {
				err = fmt.Errorf("want %v: %s", want, text)
			}
			return err
		})
	}
}

// counter returns n samples of a counter that starts at a time, one every 15 seconds.
func counter(start time.Time, n int) (out []sample) {
	for i := range n {
		out = append(out, sample{labels.FromStrings("__name__", "c_total", "job", "x"), start.Add(time.Duration(i) * 15 * time.Second).UnixMilli(), float64(10 + 3*i)})
	}
	return out
}

// TestThanosAndMusterAreExactBeforeAndAfterTheCompactor fills a bucket with blocks of an older
// release, this release's blocks, and a late block.
func TestThanosAndMusterAreExactBeforeAndAfterTheCompactor(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	conf, gateway := newS3Bucket(t), freeAddress(t, "127.0.0.1")
	b := thanosBed{bed: slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
		c.Bucket, c.StoreGateway.Shards = []byte(conf), [][]string{{gateway}}
	})}
	b.save("bucket.yaml", conf)
	b.cli(0, "settings", "set", "history=read")
	bucket, window := openBucket(t, conf), time.Now().Truncate(2*time.Hour)
	older, shipped := counter(window.Add(-96*time.Hour), 480), counter(window.Add(-72*time.Hour), 600)
	for _, n := range b.nodes {
		uploadBlock(t, bucket, map[string]string{"tenant_id": "team-a", "receive_replica": n.cfg.Name}, older)
	}
	secret := []sample{{labels.FromStrings("__name__", "secret", "tenant_id", "team-a"), older[0].t, 1}}
	uploadBlock(t, bucket, map[string]string{"cluster": "other"}, secret)
	uploadBlock(t, bucket, map[string]string{"tenant_id": "team-b"}, secret)

	b.cli(0, "tenant", "create", "team-a", "--out-of-order-window", "4d", "--retention", "84h")
	own := sample{labels.FromStrings("__name__", "own", "tenant_id", "team-b"), shipped[0].t, 1}
	late := slices.Clone(shipped[200:220])
	shipped = slices.Delete(shipped, 200, 220)
	b.write(0, "team-a", append([]sample{own}, shipped...)...)
	testkit.Eventually(t, "all replicas have the series", func() error { return b.placed("team-a", 2) })
	b.cutAndShip("team-a")

	var nodes []string
	var recent []sample // written after the last cut, so that only the nodes have them
	for _, n := range b.nodes {
		nodes = append(nodes, n.cfg.GRPC)
	}
	b.relist()
	check := func(when string) {
		_, stop := b.startGateway(gateway)
		defer stop()
		for _, n := range b.nodes {
			b.exact("through "+n.cfg.Name+when, n.cfg.Write, "c_total", slices.Concat(older, shipped, recent))
		}
		for path, want := range map[string]string{"labels": `["__name__","job","tenant_id"]`, "label/__name__/values": `["c_total","own"]`, "label/tenant_id/values": `["team-b"]`, "series": `[{"__name__":"own","tenant_id":"team-b"}]`} {
			form := url.Values{}
			if path == "series" {
				form["match[]"] = []string{`{tenant_id=~".+"}`, "secret", `{receive_replica!=""}`}
			}
			text, err := b.get(b.nodes[0].cfg.Write, "team-a", path, form)
			require.NoError(t, err)
			require.Contains(t, text, `"data":`+want)
		}
		for what, c := range map[string]struct {
			endpoints []string
			samples   []sample
		}{
			"the nodes":   {nodes, slices.Concat(shipped, recent)},
			"the gateway": {[]string{gateway}, slices.Concat(older, shipped)},
			"both":        {append(slices.Clone(nodes), gateway), slices.Concat(older, shipped, recent)},
		} {
			api := freeAddress(t, b.net+".9")
			args := []string{"query", "--query.replica-label", "receive_replica", "--http-address", api, "--grpc-address", freeAddress(t, b.net+".8")}
			for _, e := range c.endpoints {
				args = append(args, "--endpoint", e)
			}
			querier := b.startThanos(args)
			b.exact("through a Querier of "+what+when, api, `c_total{tenant_id="team-a"}`, c.samples)
			require.NoError(t, querier.Process.Kill())
		}
	}
	check(" before the Compactor")

	// A Querier skips the samples of a late block until the Compactor has merged it (docs/thanos-reference.md).
	b.write(0, "team-a", late...)
	b.cutAndShip("team-a")
	shipped, recent = append(shipped, late...), counter(time.Now().Truncate(time.Second).Add(-5*time.Minute), 20)
	b.write(0, "team-a", recent...)
	b.relist() // the catalogue will not know the compaction
	_, stop := b.startGateway(gateway)
	b.exact("over a late block", b.nodes[0].cfg.Write, "c_total", slices.Concat(older, shipped, recent))
	stop()
	compact := exec.CommandContext(t.Context(), "thanos", "compact", "--objstore.config-file", "bucket.yaml", "--data-dir", t.TempDir(), "--http-address", freeAddress(t, b.net+".9"),
		"--compact.enable-vertical-compaction", "--deduplication.replica-label=receive_replica", "--consistency-delay=0s", "--delete-delay=0s")
	compact.Dir = b.dir
	out, err := compact.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "marking compacted block for deletion")
	check(" after the Compactor")
	b.relist()

	b.exact("without the gateway", b.nodes[0].cfg.Write, "c_total", recent)
	_, err = b.get(b.nodes[0].cfg.Write, "team-a", "query", url.Values{"query": {"count_over_time(c_total[5d])"}})
	require.ErrorContains(t, err, "503")

	b.startGateway(gateway)
	b.cli(0, "tenant", "delete", "team-a", "--now")
	b.cli(0, "tenant", "create", "team-a")
	testkit.Eventually(t, "a tenant with the same name reads nothing", func() error {
		_, err := b.get(b.nodes[0].cfg.Write, "team-a", "labels", nil)
		if !strings.Contains(fmt.Sprint(err), "a deleted tenant was also named") { // the older release's blocks are not marked
			return fmt.Errorf("no warning: %w", err)
		}
		require.ErrorContains(t, err, `"data":[]`)
		return nil
	})
}

// TestGatewayQueryCPU measures the figure in docs/performance.md if MUSTER_GATEWAY_SERIES is set.
func TestGatewayQueryCPU(t *testing.T) {
	series, _ := strconv.Atoi(testOptions["MUSTER_GATEWAY_SERIES"])
	if series == 0 {
		t.Skip("set MUSTER_GATEWAY_SERIES to measure")
	}
	testkit.Thanos(t)
	conf, gateway := newS3Bucket(t), freeAddress(t, "127.0.0.1")
	local := thanosBed{bed: slottedBed(t, 1, 1, fewSlots)}
	remote := thanosBed{bed: slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Bucket, c.StoreGateway.Shards = []byte(conf), [][]string{{gateway}} })}
	remote.save("bucket.yaml", conf)
	remote.cli(0, "settings", "set", "query_cache=false")
	local.cli(0, "settings", "set", "query_cache=false")
	remote.cli(0, "tenant", "create", "a")
	local.cli(0, "tenant", "create", "a", "--retention", "30d")
	local.write(0, "a", batch("other", 1, time.Now().UnixMilli())...)
	dir, bucket := local.nodes[0].node.TSDB.Path(local.keyOf(0, "a")), openBucket(t, conf)
	local.stop(0)
	end := time.Now().Add(-24 * time.Hour).Truncate(2 * time.Hour)
	start := end.Add(-15 * 24 * time.Hour)
	for at := start; at.Before(end); at = at.Add(2 * time.Hour) {
		var samples []sample
		for i, s := range batch("c_total", series, 0) {
			for s.t = at.UnixMilli(); s.t < at.Add(2*time.Hour).UnixMilli(); s.t += 15_000 {
				s.v = float64((s.t-start.UnixMilli())/1000*int64(i+1) + s.t/15_000*7919%13)
				samples = append(samples, s)
			}
		}
		block := uploadBlock(t, bucket, map[string]string{"tenant_id": "a", "receive_replica": "n1"}, samples)
		require.NoError(t, os.CopyFS(filepath.Join(dir, filepath.Base(block)), os.DirFS(block)))
	}
	local.start(0)
	local.settle()
	remote.relist()
	process, _ := remote.startGateway(gateway)
	used := func() time.Duration {
		var u syscall.Rusage
		require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		stat := strings.Fields(readText(t, fmt.Sprintf("/proc/%d/stat", process.Pid)))
		user, _ := strconv.Atoi(stat[13])
		system, _ := strconv.Atoi(stat[14])
		return time.Duration(u.Utime.Nano()+u.Stime.Nano()) + time.Duration(user+system)*10*time.Millisecond
	}
	form := url.Values{"query": {"sum(rate(c_total[1h]))"}, "start": {fmt.Sprint(start.Unix())}, "end": {fmt.Sprint(end.Unix())}, "step": {"1h"}}
	costs, results := map[string][]time.Duration{}, map[string]bool{}
	for range 12 {
		for i, b := range []thanosBed{local, remote} {
			var text string
			before := used()
			testkit.Eventually(t, "a result", func() (err error) { text, err = b.get(b.nodes[0].cfg.Write, "a", "query_range", form); return err })
			name := []string{"local", "gateway"}[i]
			costs[name], results[matchIn(t, text, `"values":(.*\]\])`)] = append(costs[name], (used()-before).Round(time.Millisecond)), true
		}
	}
	require.Len(t, results, 1)
	for _, name := range slices.Sorted(maps.Keys(costs)) {
		t.Logf("%s: first %v, then %v", name, costs[name][0], slices.Sorted(slices.Values(costs[name][1:])))
	}
}
