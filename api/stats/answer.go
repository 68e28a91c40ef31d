package stats

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/cluster/fanout"
)

// Answer holds the cluster's statistics over the recent past, for the console's graphs. All lists
// of values have the same length and end at EndMS.
type Answer struct {
	StepSeconds int     `json:"step_seconds"`
	EndMS       int64   `json:"end_ms"`
	Cluster     Cluster `json:"cluster"`
	// Nodes holds each member's own history by name, or is nil if it was not requested.
	Nodes map[string]Node `json:"nodes,omitempty"`
	// Missing lists the members that did not respond. Their history is included only if another
	// member has a copy of it.
	Missing []string `json:"missing"`
}

// Cluster holds the time series of each statistic, summed over all members.
type Cluster struct {
	Samples  List `json:"samples_per_second"`
	Refused  List `json:"refused_per_second"`
	Deferred List `json:"deferred_per_second"`
	Late     List `json:"late_per_second"`
	Series   List `json:"series"` // number of series, each counted once regardless of replication
	Queries  List `json:"queries_per_second"`
	// WriteP99 is the 99th percentile of the duration of all writes, computed from the sum of the
	// members' histograms. Using the slowest member's percentile would let one rare write represent
	// the entire cluster.
	WriteP99 List `json:"write_seconds_p99"`
}

// Node holds the time series of one member's statistics.
type Node struct {
	Samples  List `json:"samples_per_second"`
	Series   List `json:"series"`
	CPU      List `json:"cpu_cores"`
	Memory   List `json:"memory_bytes"`
	DiskUsed List `json:"disk_used_bytes"`
	DiskFree List `json:"disk_free_bytes"`
	Queries  List `json:"queries_per_second"`
}

// List holds the values of one statistic over time, oldest first. NaN, encoded as null in JSON,
// means that the value is unknown.
type List []float64

// MarshalJSON encodes each value with six significant digits, which is more than a graph can show.
func (l List) MarshalJSON() ([]byte, error) {
	out := make([]byte, 0, 2+8*len(l))
	out = append(out, '[')
	for k, v := range l {
		if k > 0 {
			out = append(out, ',')
		}
		if math.IsNaN(v) || math.IsInf(v, 0) {
			out = append(out, "null"...)
		} else {
			out = strconv.AppendFloat(out, v, 'g', 6, 64)
		}
	}
	return append(out, ']'), nil
}

// Answer collects and merges the statistics that all members recorded after the given time.
func (h *History) Answer(ctx context.Context, since time.Time, nodes bool) Answer {
	after := stepOf(since)
	q := query{After: after, Nodes: nodes}
	answers, missing := h.question.DoAll(ctx, q)
	answers = append(answers, h.askCopies(ctx, q, missing)...)
	h.mu.Lock()
	end := h.ring.last
	h.mu.Unlock()
	out := merge(answers, after, end, nodes, h.cfg.WriteBounds)
	out.Missing = append(out.Missing, missing...)
	slices.Sort(out.Missing)
	return out
}

// maxLagSteps is the largest lag, in 10-second steps, for which the merged graph waits for a member.
// If a member's statistics are at most this far behind this node's, the graph ends at that member's
// last data point. Otherwise the newest sums would lack that member's values for good, because clients
// never request a data point twice.
const maxLagSteps = 2

// merge sums the members' statistics for each 10-second step. The newest argument is the last step
// that this node recorded, and bounds are the bucket bounds of its write duration histogram.
func merge(answers []fanout.Response[Points], after, newest int64, nodes bool, bounds []float64) Answer {
	out := Answer{StepSeconds: int(Step / time.Second), Missing: []string{}}
	end := newest
	lengths := map[string]int{}
	for _, a := range answers {
		n, err := a.Body.length()
		if err != nil {
			out.Missing = append(out.Missing, a.Node)
			continue
		}
		lengths[a.Node] = n
		if a.Body.End >= newest-maxLagSteps && !a.Body.copied {
			end = min(end, a.Body.End)
		}
	}
	from := end + 1
	for _, a := range answers {
		if n := lengths[a.Node]; n > 0 {
			from = min(from, a.Body.End-int64(n)+1)
		}
	}
	from = max(from, after+1, end-points+1)
	w := window{from, int(max(end-from+1, 0))}
	out.EndMS = end * Step.Milliseconds()
	sums := map[string]List{}
	for _, bound := range bounds { // create every histogram bucket, because members omit buckets that had no writes
		sums[bucketName(bound)] = w.unknown()
	}
	if nodes {
		out.Nodes = map[string]Node{}
	}
	for _, a := range answers {
		if _, valid := lengths[a.Node]; !valid {
			continue
		}
		for name, list := range a.Body.Lists {
			if sums[name] == nil {
				sums[name] = w.unknown()
			}
			if name == distinct {
				w.addSeries(sums[name], a.Body)
			} else {
				w.add(sums[name], a.Body.End, list)
			}
		}
		if nodes {
			out.Nodes[a.Node] = w.node(a.Body)
		}
	}
	out.Cluster = w.cluster(sums)
	return out
}

// window is the range of 10-second steps that the merged statistics cover.
type window struct {
	from   int64 // number of the first 10-second step, counted from the Unix epoch
	length int
}

func (w window) unknown() List {
	l := make(List, w.length)
	for k := range l {
		l[k] = math.NaN()
	}
	return l
}

// add adds one member's values of a statistic to the cluster-wide sums. The end argument is the
// step of the last value. Unknown values are skipped, because the member was not running at that
// time.
func (w window) add(sum List, end int64, list []byte) {
	first := end - int64(len(list)/4) + 1
	for step := max(first, w.from); step <= min(end, w.from+int64(w.length)-1); step++ {
		v, to := at(list, int(step-first)), &sum[step-w.from]
		switch {
		case math.IsNaN(v):
		case math.IsNaN(*to):
			*to = v
		default:
			*to += v
		}
	}
}

// addSeries adds a member's contribution to the cluster's series count, which is its head series
// divided by the number of replicas. While the member is down, its last contribution is carried
// forward, because the series still exist but the other replicas count only their own fraction.
func (w window) addSeries(sum List, p Points) {
	list, end := slices.Clone(p.Lists[distinct]), p.End
	if len(list) == 0 {
		return
	}
	for k := 1; k < len(list)/4; k++ {
		if math.IsNaN(at(list, k)) {
			copy(list[4*k:], list[4*k-4:4*k])
		}
	}
	w.add(sum, end, list)
	for step := max(end+1, w.from); p.copied && step < w.from+int64(w.length); step++ {
		w.add(sum, step, list[len(list)-4:])
	}
}

func (w window) node(p Points) Node {
	of := func(name string) List {
		l := w.unknown()
		w.add(l, p.End, p.Lists[name])
		return l
	}
	return Node{
		Samples: of(acknowledged), Series: of(held), CPU: of(cpu), Memory: of(memory),
		DiskUsed: of(diskUsed), DiskFree: of(diskFree), Queries: of(queries),
	}
}

func (w window) cluster(sums map[string]List) Cluster {
	of := func(name string) List {
		if l := sums[name]; l != nil {
			return l
		}
		return w.unknown()
	}
	return Cluster{
		Samples: of(acknowledged), Refused: of(refused), Deferred: of(deferred), Late: of(late),
		Series: of(distinct), Queries: of(queries), WriteP99: w.quantile(.99, sums),
	}
}

// quantile returns a quantile of the write duration at each step, computed like Prometheus'
// histogram_quantile.
func (w window) quantile(q float64, sums map[string]List) List {
	type bucket struct {
		bound float64
		rates List
	}
	var buckets []bucket
	for name, rates := range sums {
		if text, ok := strings.CutPrefix(name, writes); ok {
			if bound, err := strconv.ParseFloat(text, 64); err == nil {
				buckets = append(buckets, bucket{bound, rates})
			}
		}
	}
	slices.SortFunc(buckets, func(a, b bucket) int { return cmp.Compare(a.bound, b.bound) })
	out := w.unknown()
	for k := range out {
		var cumulative promql.Buckets
		sum := 0.0
		for _, b := range buckets {
			if !math.IsNaN(b.rates[k]) {
				sum += b.rates[k]
			}
			if !math.IsInf(b.bound, 1) {
				cumulative = append(cumulative, promql.Bucket{UpperBound: b.bound, Count: sum})
			}
		}
		cumulative = append(cumulative, promql.Bucket{UpperBound: math.Inf(1), Count: sum})
		out[k], _, _, _, _, _ = promql.BucketQuantile(q, cumulative)
	}
	return out
}
