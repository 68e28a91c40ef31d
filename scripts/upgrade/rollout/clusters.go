package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// A scene is a state in which a cluster is recorded.
type scene struct {
	nodes   int
	soloOn  string // the nodes of the tenant that has one replica
	prepare func(*recording, context.Context) error
}

var scenes = map[string]scene{
	"removed":   {4, "n3,n4", (*recording).removeLast},
	"removing":  {5, "n4,n5", (*recording).beginSecondRemoval},
	"imported":  {3, "n3", (*recording).importAndMark},
	"compacted": {3, "n3", (*recording).compact},
	"exported":  {3, "n3", (*recording).export},
}

// Scenes returns the names of the states in which SaveCluster can record a cluster.
func Scenes() []string { return slices.Sorted(maps.Keys(scenes)) }

// Directories of a recorded cluster, beside the data directories.
const (
	BucketDir = "bucket"
	ExportDir = "export"
)

// PeerPort is the peer port of all recorded clusters, which differ in their loopback networks. It is not an ephemeral
// port, and not the default either, on which a developer's own node may listen.
const PeerPort = 19891

// recording is a running cluster that is prepared for its archive.
type recording struct {
	*fleet.Fleet
	*Inventory
	dir string
}

// SaveCluster runs a cluster of a release, brings it into the named state, kills all nodes, and archives their data
// directories and their bucket as a fixture for later releases. All node certificates have expired.
func SaveCluster(ctx context.Context, binary, name, archive string) error {
	s, ok := scenes[name]
	if !ok {
		return fmt.Errorf("unknown scene %q: want one of %s", name, strings.Join(Scenes(), ", "))
	}
	dir, err := os.MkdirTemp("", "fixture")
	if err != nil {
		return err
	}
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: binary, Dir: dir, Nodes: s.nodes, Factor: 3, Ports: fleet.Ports{Peer: PeerPort}, Args: serverArgs(filepath.Join(dir, BucketDir)),
	})
	if err != nil {
		return err
	}
	defer f.Stop()
	r := &recording{Fleet: f, dir: dir}
	if err := r.record(ctx, binary, s); err != nil {
		return fmt.Errorf("%w; logs are in %s", err, dir)
	}
	for _, n := range f.Nodes {
		n.Kill()
		r.Hosts = append(r.Hosts, n.Host)
	}
	return errors.Join(pack(archive, dir, f.Nodes, r.Inventory), os.RemoveAll(dir))
}

func (r *recording) record(ctx context.Context, binary string, s scene) (err error) {
	first := r.Nodes[0]
	if r.Inventory, err = createObjects(ctx, first, r.dir, s.soloOn); err != nil {
		return err
	}
	if err := r.Settle(ctx); err != nil {
		return err
	}
	now := time.Now()
	if err := write(ctx, first, finished, now); err != nil {
		return err
	}
	if err := write(ctx, r.Nodes[1], late, now.Add(-30*time.Minute)); err != nil {
		return err
	}
	if err := r.awaitInBucket(ctx, "meta.json", `"team-a"`); err != nil {
		return err
	}
	if err := s.prepare(r, ctx); err != nil {
		return err
	}
	end := time.Now()
	if err := write(ctx, first, uncut, end); err != nil {
		return err
	}
	return r.recordAnswers(ctx, cliOf(binary, first), end)
}

// run runs commands on n1. It retries each, because there may be no leader yet, or a node may not have sent its first
// heartbeat.
func (r *recording) run(ctx context.Context, lines ...string) error {
	for _, line := range lines {
		err := fleet.AwaitWithin(ctx, 4*retryTimeout, time.Second, func(ctx context.Context) error {
			_, err := r.Nodes[0].CLI(ctx, strings.Fields(line)...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitInBucket waits until a block's file of the given name contains the text.
func (r *recording) awaitInBucket(ctx context.Context, name, text string) error {
	return fleet.AwaitWithin(ctx, 15*time.Minute, time.Second, func(context.Context) error {
		files, _ := filepath.Glob(filepath.Join(r.dir, BucketDir, "*", name)) // the pattern is valid
		for _, file := range files {
			if content, _ := os.ReadFile(file); bytes.Contains(content, []byte(text)) {
				return nil
			}
		}
		return fmt.Errorf("no %s in the bucket contains %q", name, text)
	})
}

// removeLast removes the last node. Before release 0.4.0, another node adopts its blocks.
func (r *recording) removeLast(ctx context.Context) error {
	leaver := r.Nodes[len(r.Nodes)-1]
	if err := r.run(ctx, "cluster remove "+leaver.Name); err != nil {
		return err
	}
	if err := r.Remove(leaver); err != nil {
		return err
	}
	return r.Settle(ctx)
}

// beginSecondRemoval removes n5 and starts to remove n4, whose slots do not move during maintenance.
func (r *recording) beginSecondRemoval(ctx context.Context) error {
	if err := r.removeLast(ctx); err != nil {
		return err
	}
	if err := r.run(ctx, "settings set maintenance=true", "ring set single --nodes n3,n4"); err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, 2*retryTimeout, time.Second, func(ctx context.Context) error {
		_, _ = r.Nodes[0].CLI(ctx, "cluster", "remove", "n4", "--timeout", "1s") // it times out, but the removal continues
		status, err := r.Nodes[0].Admin(ctx, http.MethodGet, "/api/v1/cluster/status", nil, nil)
		if err == nil && !bytes.Contains(status.Body, []byte(`"removing"`)) {
			err = fmt.Errorf("n4 is not being removed: %s", status.Body)
		}
		return err
	})
}

// A BucketQuery is an instant query that only the bucket can answer.
type BucketQuery struct {
	Tenant string  `json:"tenant"`
	Time   int64   `json:"time"` // in Unix seconds
	Expr   string  `json:"expr"`
	Want   float64 `json:"want"`
}

// importBlocks imports three blocks of one window of eight hours, three days ago, into the tenant named "past".
func (r *recording) importBlocks(ctx context.Context) error {
	start := time.Now().Add(-72 * time.Hour).Truncate(8 * time.Hour)
	source := filepath.Join(r.dir, "source")
	for i := range 3 {
		if err := writeBlock(ctx, source, start.Add(time.Duration(2*i)*time.Hour)); err != nil {
			return err
		}
	}
	r.InBucket = append(r.InBucket, BucketQuery{"past", start.Add(7 * time.Hour).Unix(), "sum(sum_over_time(kept[8h]))", 3 * seriesPerTenant * finished})
	return r.run(ctx, "tenant create past --retention 1h", "bucket import --tenant past "+source)
}

// writeBlock writes a block with one sample for each series.
func writeBlock(ctx context.Context, dir string, at time.Time) error {
	w, err := promtsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, promtsdb.DefaultBlockDuration)
	if err != nil {
		return err
	}
	defer w.Close()
	app := w.Appender(ctx)
	for i := range seriesPerTenant {
		if _, err := app.Append(0, labels.FromStrings("__name__", "kept", "i", strconv.Itoa(i)), at.UnixMilli(), finished); err != nil {
			return err
		}
	}
	if err := app.Commit(); err != nil {
		return err
	}
	_, err = w.Flush(ctx)
	return err
}

// importAndMark imports blocks, and writes two series whose label names would be equal in the bucket.
func (r *recording) importAndMark(ctx context.Context) error {
	if err := r.importBlocks(ctx); err != nil {
		return err
	}
	if err := r.run(ctx, "tenant create marked --retention 1h --out-of-order-window 1h"); err != nil {
		return err
	}
	at := time.Now().Add(-55 * time.Minute) // the nodes soon keep nothing of that time
	var request prompb.WriteRequest
	for name, value := range map[string]float64{"tenant_id": 1, "exported_tenant_id": 2} {
		request.Timeseries = append(request.Timeseries, prompb.TimeSeries{
			Labels:  prompb.FromLabels(labels.FromStrings("__name__", "kept", name, "x"), nil),
			Samples: []prompb.Sample{{Timestamp: at.UnixMilli(), Value: value}},
		})
		r.InBucket = append(r.InBucket, BucketQuery{"marked", at.Unix() + 1, fmt.Sprintf(`sum(kept{%s="x"})`, name), value})
	}
	raw, err := request.Marshal()
	if err != nil {
		return err
	}
	if status, text := r.Nodes[0].Post(ctx, http.DefaultClient, "marked", snappy.Encode(nil, raw), 0); status/100 != 2 {
		return fmt.Errorf("write the ambiguous series: %d %s", status, text)
	}
	return r.awaitInBucket(ctx, "index", "__written_names__")
}

// compact imports blocks, and waits until a node has merged them and marked the inputs.
func (r *recording) compact(ctx context.Context) error {
	if err := r.run(ctx, "settings set deletion_delay=0"); err != nil {
		return err
	}
	if err := r.importBlocks(ctx); err != nil {
		return err
	}
	return r.awaitInBucket(ctx, "deletion-mark.json", "deletion_time")
}

// export exports the tenant team-a. The cluster then gets samples that the export lacks.
func (r *recording) export(ctx context.Context) error {
	now := time.Now()
	r.ExportFlags = fmt.Sprintf("--start %d --end %d", now.Add(-2*time.Hour).Unix(), now.Add(time.Minute).Unix())
	return r.run(ctx, "tenant export team-a "+filepath.Join(r.dir, ExportDir)+" "+r.ExportFlags)
}
