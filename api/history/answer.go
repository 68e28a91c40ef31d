package history

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/api/members"
)

// Answer is the history of the cluster. All lists have the same length, and end at EndMS.
type Answer struct {
	StepSeconds int     `json:"step_seconds"`
	EndMS       int64   `json:"end_ms"`
	Cluster     Cluster `json:"cluster"`
	// Nodes has the members by name; nil: they were not asked for.
	Nodes map[string]Node `json:"nodes,omitempty"`
	// Missing members did not answer. The lists have their past only if another member has a copy of it.
	Missing []string `json:"missing"`
}

// Cluster has sums over all members.
type Cluster struct {
	Samples  List `json:"samples_per_second"`
	Refused  List `json:"refused_per_second"`
	Deferred List `json:"deferred_per_second"`
	Late     List `json:"late_per_second"`
	Series   List `json:"series"` // each once
	Queries  List `json:"queries_per_second"`
	// WriteP99 is the 99th percentile of the time of all writes, from the sum of the members'
	// histograms. That of the slowest member would let one rare write stand for the cluster.
	WriteP99 List `json:"write_seconds_p99"`
}

// Node is one member.
type Node struct {
	Samples  List `json:"samples_per_second"`
	Series   List `json:"series"`
	CPU      List `json:"cpu_cores"`
	Memory   List `json:"memory_bytes"`
	DiskUsed List `json:"disk_used_bytes"`
	DiskFree List `json:"disk_free_bytes"`
	Queries  List `json:"queries_per_second"`
}

// List is a figure over time, the newest point last. NaN, which is null in JSON, means that
// nothing is known.
type List []float64

// MarshalJSON writes six digits of each number, which are more than a graph shows.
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

// Answer asks all members for what they noted after a time.
func (h *History) Answer(ctx context.Context, since time.Time, nodes bool) Answer {
	after := stepOf(since)
	q := query{After: after, Nodes: nodes}
	answers, missing := h.question.AskAll(ctx, q)
	answers = append(answers, h.askCopies(ctx, q, missing)...)
	h.mu.Lock()
	end := h.ring.last
	h.mu.Unlock()
	out := merge(answers, after, end, nodes, h.cfg.WriteBounds)
	out.Missing = append(out.Missing, missing...)
	slices.Sort(out.Missing)
	return out
}

// stragglers is how many steps a member may be behind this node, and the answer waits for it: the
// newest point would lack its part, and clients do not ask for a point again.
const stragglers = 2

// merge sums up the members' points. newest is the last step of this node, and bounds are those of
// its histogram.
func merge(answers []members.Answer[Points], after, newest int64, nodes bool, bounds []float64) Answer {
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
		if a.Body.End >= newest-stragglers && !a.Body.copied {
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
	for _, bound := range bounds { // members leave out those without writes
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

// window is the time of an answer.
type window struct {
	from   int64 // the first step
	length int
}

func (w window) unknown() List {
	l := make(List, w.length)
	for k := range l {
		l[k] = math.NaN()
	}
	return l
}

// add adds a member's list that ends at a step. Points that the member does not know add nothing:
// it did not run then.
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

// addSeries adds a member's share of the series. While the member is down its last share counts,
// because the other replicas still have these series and count only their own share.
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

// quantile is that of the time of writes, as Prometheus' histogram_quantile gives it.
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
