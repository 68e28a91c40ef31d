package rulebackfill

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	promrules "github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	minute = int64(60_000)
	hour   = 60 * minute
	day    = 24 * hour
	// t0 is an hour before midnight, so that backfills span two blocks.
	t0 = 20_000*day - hour
)

var stale = math.Float64frombits(value.StaleNaN)

// A tenant serves remote reads and lookups from a Prometheus TSDB.
type tenant struct {
	t  *testing.T
	db *promtsdb.DB
	// file holds the rules. options is the base of each backfill, by default for the two hours after t0.
	file    string
	options Options
	// reads and blocks count the remote reads and the stored blocks.
	reads, blocks int
}

func newTenant(t *testing.T, file string) *tenant {
	options := promtsdb.DefaultOptions()
	options.MinBlockDuration = 1000 * day
	options.MaxBlockDuration = 1000 * day
	options.OutOfOrderTimeWindow = 1000 * day
	options.WALSegmentSize = -1
	options.StripeSize = 16
	db, err := promtsdb.Open(t.TempDir(), nil, nil, options, nil)
	require.NoError(t, err)
	db.DisableCompactions()
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	n := &tenant{t: t, db: db, file: file}
	n.options = Options{
		Client:  &remote.Client{Send: n.serve},
		Groups:  func(context.Context) ([]rules.GroupSummary, int64, error) { return nil, 0, io.ErrUnexpectedEOF },
		StartMs: t0, EndMs: t0 + 2*hour - 1, NowMs: t0 + 10*day, Notef: func(string, ...any) {},
	}
	return n
}

// group returns a rule file with one group that runs every minute.
func group(rules string) string {
	return "groups: [{name: g, interval: 1m, query_offset: 30s, rules: [" + rules + "]}]"
}

func (n *tenant) serve(ctx context.Context, path string, query url.Values, body []byte) (*http.Response, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if path == "/api/v1/read" {
		n.remoteRead(&out, body)
	} else {
		require.Equal(n.t, "/api/v1/series", path)
		ms := func(name string) int64 {
			seconds, err := strconv.ParseFloat(query.Get(name), 64)
			require.NoError(n.t, err)
			return int64(math.Round(seconds * 1000))
		}
		var found []labels.Labels
		for _, s := range n.samples(query.Get("match[]"), ms("start"), ms("end")) {
			found = append(found, s.Metric)
		}
		require.NoError(n.t, json.NewEncoder(&out).Encode(map[string]any{"data": slices.CompactFunc(found, labels.Equal)}))
	}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Muster-Complete": {"true"}}, Body: io.NopCloser(&out)}, nil
}

func (n *tenant) remoteRead(out *bytes.Buffer, body []byte) {
	n.reads++
	raw, err := snappy.Decode(nil, body)
	require.NoError(n.t, err)
	var request prompb.ReadRequest
	require.NoError(n.t, request.Unmarshal(raw))
	query := request.Queries[0]
	var selector []*labels.Matcher
	for _, m := range query.Matchers {
		selector = append(selector, labels.MustNewMatcher(labels.MatchType(m.Type), m.Name, m.Value))
	}
	q, err := n.db.ChunkQuerier(query.StartTimestampMs, query.EndTimestampMs)
	require.NoError(n.t, err)
	defer q.Close()
	set := q.Select(n.t.Context(), true, nil, selector...)
	for set.Next() {
		series := &prompb.ChunkedSeries{Labels: prompb.FromLabels(set.At().Labels(), nil)}
		all, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(n.t, err)
		for _, c := range all {
			series.Chunks = append(series.Chunks, prompb.Chunk{MinTimeMs: c.MinTime, MaxTimeMs: c.MaxTime, Type: prompb.Chunk_Encoding(c.Chunk.Encoding()), Data: c.Chunk.Bytes()})
		}
		frame, err := (&prompb.ChunkedReadResponse{ChunkedSeries: []*prompb.ChunkedSeries{series}}).Marshal()
		require.NoError(n.t, err)
		out.Write(binary.BigEndian.AppendUint32(binary.AppendUvarint(nil, uint64(len(frame))), blockdir.Checksum(frame)))
		out.Write(frame)
	}
	require.NoError(n.t, set.Err())
}

// series returns a sample every 20 seconds in [from, to). The function takes the minutes since t0.
func series(text string, from, to int64, f func(minutes float64) float64) (all promql.Vector) {
	ls, err := expressions.ParseMetric(text)
	if err != nil {
		panic(err)
	}
	for at := from; at < to; at += 20_000 {
		all = append(all, promql.Sample{Metric: ls, T: at, F: f(float64(at-t0) / float64(minute))})
	}
	return all
}

// always returns a series that covers the default range.
func always(text string, v float64) promql.Vector {
	return series(text, t0-hour, t0+3*hour, func(float64) float64 { return v })
}

func rising(minutes float64) float64 { return 1000 + minutes }

func (n *tenant) write(samples ...promql.Vector) {
	to := n.db.Appender(n.t.Context())
	for _, s := range slices.Concat(samples...) {
		var err error
		if s.H != nil {
			_, err = to.AppendHistogram(0, s.Metric, s.T, nil, s.H)
		} else {
			_, err = to.Append(0, s.Metric, s.T, s.F)
		}
		require.NoError(n.t, err)
	}
	require.NoError(n.t, to.Commit())
}

func (n *tenant) samples(selector string, mint, maxt int64) promql.Vector {
	matchers, err := expressions.ParseMetricSelector(selector)
	require.NoError(n.t, err)
	q, err := n.db.Querier(mint, maxt)
	require.NoError(n.t, err)
	defer q.Close()
	return samplesIn(n.t, q.Select(n.t.Context(), true, nil, matchers...))
}

func samplesIn(t *testing.T, set storage.SeriesSet) (all promql.Vector) {
	for set.Next() {
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			s := promql.Sample{Metric: set.At().Labels().Copy()}
			if kind == chunkenc.ValFloat {
				s.T, s.F = it.At()
			} else {
				s.T, s.H = it.AtFloatHistogram(nil)
			}
			all = append(all, s)
		}
	}
	require.NoError(t, set.Err())
	return all
}

// results describes the samples of all recorded series in the default range.
func (n *tenant) results() (texts []string) {
	for _, s := range n.samples(`{__name__=~"r:.+"}`, t0, t0+2*hour-1) {
		text := fmt.Sprintf("%.9g", s.F)
		if isStale(s) {
			text = "stale"
		} else if s.H != nil {
			text = s.H.Compact(0).String()
		}
		texts = append(texts, fmt.Sprintf("%s %d %s", s.Metric, s.T-t0, text))
	}
	return texts
}

func (n *tenant) groups() (all []ruler.Definition) {
	specs, err := rulefile.Decode(n.file)
	require.NoError(n.t, err)
	for i := range specs {
		all = append(all, ruler.Definition{Key: ruler.Key{Tenant: "t", Namespace: "ns", Group: specs[i].Name}, Spec: &specs[i]})
	}
	return all
}

// live lets Prometheus' rule manager record the results in [from, to), while the inputs arrive. The results' timestamps are
// shiftMs later than the cluster's. The tenant has all inputs afterwards.
func (n *tenant) live(from, to, shiftMs int64, inputs ...promql.Vector) {
	path := filepath.Join(n.t.TempDir(), "rules.yml")
	require.NoError(n.t, os.WriteFile(path, []byte(n.file), 0o600))
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: expressions, EnableAtModifier: true, EnableNegativeOffset: true})
	manager := promrules.NewManager(&promrules.ManagerOptions{
		Context: n.t.Context(), AppendableV2: n.db, Queryable: n.db, QueryFunc: promrules.EngineQueryFunc(engine, n.db), Parser: expressions, Logger: slog.New(slog.DiscardHandler),
	})
	loaded, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, path)
	require.Empty(n.t, errs)
	type step struct {
		ms    int64
		group *promrules.Group
	}
	var due []step
	for _, d := range n.groups() {
		for at := d.SampleTimeFrom(from) + shiftMs; at < to; at += d.Interval().Milliseconds() {
			due = append(due, step{at + d.QueryOffset().Milliseconds(), loaded[promrules.GroupKey(path, d.Group)]})
		}
	}
	slices.SortFunc(due, func(a, b step) int { return cmp.Compare(a.ms, b.ms) })
	left := slices.SortedStableFunc(slices.Values(slices.Concat(inputs...)), func(a, b promql.Sample) int { return cmp.Compare(a.T, b.T) })
	for _, s := range due {
		arrived, _ := slices.BinarySearchFunc(left, s.ms, func(sample promql.Sample, ms int64) int { return cmp.Compare(sample.T, ms) })
		n.write(left[:arrived])
		left = left[arrived:]
		s.group.Eval(n.t.Context(), time.UnixMilli(s.ms))
	}
	n.write(left)
}

// try runs a backfill, and stores its results.
func (n *tenant) try(names ...string) (_ []Outcome, err error) {
	o := n.options
	o.Dir = n.t.TempDir()
	if o.Rules, err = Plan("t", []File{{Namespace: "ns", Text: n.file}}, names); err != nil {
		return nil, err
	}
	outcomes, err := Run(n.t.Context(), o)
	if err != nil {
		return nil, err
	}
	require.NoError(n.t, o.Recheck(n.t.Context(), outcomes))
	dirs, err := filepath.Glob(filepath.Join(o.Dir, "0*"))
	require.NoError(n.t, err)
	for _, dir := range dirs {
		n.blocks++
		block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
		require.NoError(n.t, err)
		q, err := promtsdb.NewBlockQuerier(block, 0, math.MaxInt64)
		require.NoError(n.t, err)
		added := samplesIn(n.t, q.Select(n.t.Context(), true, nil, labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, "")))
		require.NoError(n.t, q.Close())
		require.NoError(n.t, block.Close())
		const all = `{__name__=~"r:.+"}`
		before := len(n.samples(all, 0, math.MaxInt64))
		n.write(added)
		require.Len(n.t, n.samples(all, 0, math.MaxInt64), before+len(added), "a stored sample was written again")
	}
	return outcomes, nil
}

func (n *tenant) backfill(names ...string) []Outcome {
	n.t.Helper()
	outcomes, err := n.try(names...)
	require.NoError(n.t, err)
	return outcomes
}

// requireSettled runs a backfill that must find nothing to add or to report.
func (n *tenant) requireSettled() {
	n.t.Helper()
	for _, o := range n.backfill() {
		require.Zero(n.t, o.Samples, o.Rule)
		require.Zero(n.t, o.Different, o.Rule)
		require.Zero(n.t, o.Conflicts, o.Rule)
	}
}

// timeAt returns the first group's timestamp in a minute after t0.
func (n *tenant) timeAt(minutes int64) int64 {
	return n.groups()[0].SampleTimeFrom(t0 + minutes*minute)
}
