package apitest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// starter starts a Store Gateway on a bucket. The gateway synchronizes by itself, or when sync is called.
type starter func(t *testing.T, bucket string, f Flags) (address string, sync func())

func startMock(t *testing.T, bucket string, f Flags) (string, func()) {
	g := NewGateway(t)
	g.flags = f
	sync := func() { require.NoError(t, g.Sync(bucket)) }
	sync()
	return g.Address, sync
}

func startThanos(t *testing.T, bucket string, f Flags) (string, func()) {
	l := testkit.Listen(t)
	require.NoError(t, l.Close())
	args := []string{
		"store", "--data-dir", t.TempDir(), "--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket),
		"--grpc-address", l.Addr().String(), "--http-address=127.0.0.1:0", "--sync-block-duration=1s", "--log.level=error",
		fmt.Sprint("--store.limits.request-series=", f.MaxSeries), fmt.Sprint("--store.limits.request-samples=", f.MaxSamples),
	}
	for flag, at := range map[string]int64{"--min-time": f.MinTime, "--max-time": f.MaxTime} {
		if at != 0 {
			args = append(args, flag, time.UnixMilli(at).UTC().Format(time.RFC3339))
		}
	}
	if f.MarkDelay != 0 {
		args = append(args, "--ignore-deletion-marks-delay", f.MarkDelay.String())
	}
	cmd := exec.CommandContext(t.Context(), "thanos", args...)
	cmd.Stderr = t.Output()
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return l.Addr().String(), func() {}
}

// bed is a bucket and its gateway. Its methods take times in hours, and number the blocks.
type bed struct {
	*testing.T
	starter         starter
	bucket, address string
	sync            func()
	conn            *grpc.ClientConn
}

const hour, lastHour = int64(time.Hour / time.Millisecond), 1000

func id(n int) ulid.ULID { return ulid.ULID{15: byte(n)} }

// block returns a block with the series m{block="<n>"}, which has a chunk with one sample at each hour.
func block(n int, tenant string, hours ...int64) Block {
	b := Block{ID: id(n), External: labels.FromStrings("tenant", tenant, "replica", "r")}
	for _, h := range hours {
		b.Series = append(b.Series, FloatSeries(labels.FromStrings("__name__", "m", "block", fmt.Sprint(n)), func(int64) float64 { return 1 }, h*hour))
	}
	return b
}

func (b Block) from(sources ...int) Block {
	for _, n := range sources {
		b.Sources = append(b.Sources, id(n))
	}
	return b
}

func (b *bed) write(blocks ...Block) {
	for _, one := range blocks {
		require.NoError(b, one.Write(b.bucket))
	}
}

func (b *bed) truncate(n int, file string) {
	require.NoError(b, os.Truncate(filepath.Join(b.bucket, id(n).String(), file), 10))
}

// start starts the gateway, and waits until its health service reports that it has loaded the bucket.
func (b *bed) start(f Flags) {
	b.address, b.sync = b.starter(b.T, b.bucket, f)
	conn, err := grpc.NewClient("passthrough:///"+b.address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	require.NoError(b, err)
	b.conn = conn
	b.Cleanup(func() { _ = conn.Close() })
	testkit.Until(b.T, "the gateway is healthy", func() bool {
		conn.ResetConnectBackoff()
		resp, _ := health.NewHealthClient(conn).Check(b.Context(), &health.HealthCheckRequest{})
		return resp.GetStatus() == health.HealthCheckResponse_SERVING
	})
}

func (b *bed) info() *infopb.StoreInfo {
	resp, err := infopb.NewInfoClient(b.conn).Info(b.Context(), &infopb.InfoRequest{})
	require.NoError(b, err)
	require.Equal(b, "store", resp.GetComponentType())
	return resp.GetStore()
}

func (b *bed) timeRange() []int64 { i := b.info(); return []int64{i.GetMinTime(), i.GetMaxTime()} }

// read selects the hours from..to. Its matchers have the form name=regexp, separated by spaces.
type read struct {
	from, to       int64
	series, blocks string
	without        []string
	limit          int64
}

func matchers(text string) (ms []*storepb.LabelMatcher) {
	for one := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(one, "=")
		ms = append(ms, &storepb.LabelMatcher{Type: storepb.LabelMatcher_RE, Name: name, Value: value})
	}
	return ms
}

func (r read) hints(method string) *anypb.Any {
	out := &anypb.Any{TypeUrl: "type.googleapis.com/hintspb." + method + "RequestHints"}
	for _, m := range matchers(r.blocks) {
		encoded, _ := m.MarshalVT()
		out.Value = field.AppendBytes(out.Value, 1, encoded)
	}
	return out
}

// series returns the hours of the samples by series. A response must have neither hints nor warnings.
func (b *bed) series(r read) (map[string][]int64, error) {
	stream, err := storepb.NewStoreClient(b.conn).Series(b.Context(), &storepb.SeriesRequest{
		MinTime: r.from * hour, MaxTime: r.to * hour, Matchers: matchers(r.series), Hints: r.hints("Series"), WithoutReplicaLabels: r.without,
		Aggregates: []storepb.Aggr{storepb.Aggr_RAW}, ResponseBatchSize: 2, PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT,
	})
	require.NoError(b, err)
	for found := map[string][]int64{}; ; {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return found, nil
		} else if err != nil {
			return nil, err
		}
		require.True(b, resp.GetSeries() != nil || resp.GetBatch() != nil, "unexpected message %v", resp)
		for _, s := range append(resp.GetBatch().GetSeries(), resp.GetSeries()) {
			var pairs []string
			for _, l := range s.GetLabels() {
				pairs = append(pairs, l.Name+"="+l.Value)
			}
			for _, raw := range s.GetChunks() {
				c, err := chunkenc.FromData(chunkenc.Encoding(raw.GetRaw().GetType()+1), raw.GetRaw().GetData())
				require.NoError(b, err)
				for it, name := c.Iterator(nil), strings.Join(pairs, " "); it.Next() != chunkenc.ValNone; {
					found[name] = append(found[name], it.AtT()/hour)
				}
			}
		}
	}
}

// hours returns the sorted hours of the samples of m.
func (b *bed) hours(r read) (all []int64) {
	r.series += " __name__=m"
	found, err := b.series(r)
	require.NoError(b, err)
	for _, more := range found {
		all = append(all, more...)
	}
	slices.Sort(all)
	return all
}

func (b *bed) names(r read) []string {
	resp, err := storepb.NewStoreClient(b.conn).LabelNames(b.Context(), &storepb.LabelNamesRequest{Start: r.from * hour, End: r.to * hour, Matchers: matchers(r.series), Hints: r.hints("LabelNames")})
	require.NoError(b, err)
	return resp.GetNames()
}

func (b *bed) values(label string, r read) *storepb.LabelValuesResponse {
	resp, err := storepb.NewStoreClient(b.conn).LabelValues(b.Context(), &storepb.LabelValuesRequest{
		Label: label, Start: r.from * hour, End: r.to * hour, Matchers: matchers(r.series), Hints: r.hints("LabelValues"), Limit: r.limit,
	})
	require.NoError(b, err)
	require.Empty(b, resp.GetWarnings())
	return resp
}

// queried returns the sorted blocks in the queried_blocks hint for an unused label.
func (b *bed) queried(r read) (blocks []int) {
	require.NoError(b, field.Each(b.values("unused", r).GetHints().GetValue(), func(_ field.Number, _ uint64, block []byte) error {
		return field.Each(block, func(_ field.Number, _ uint64, text []byte) error {
			blocks = append(blocks, int(ulid.MustParse(string(text))[15]))
			return nil
		})
	}))
	slices.Sort(blocks)
	return blocks
}
