package load

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/storepb"
)

// Sent records an acknowledged write request by its timestamp and its round number. Together they
// determine the sample that each series of the request must have.
type Sent struct {
	At    int64 // Unix milliseconds
	Round int
}

// Ledger records the acknowledged write requests for each request template, sorted by timestamp. It
// uses 16 bytes per request, regardless of the number of samples.
type Ledger map[*Template][]Sent

// Ledger returns the requests acknowledged so far.
func (l *Load) Ledger() Ledger {
	out := Ledger{}
	l.mu.Lock()
	for i := range l.answers {
		if a := &l.answers[i]; a.Acked() {
			out[a.Template] = append(out[a.Template], Sent{a.At, a.Round})
		}
	}
	l.mu.Unlock()
	for _, all := range out {
		slices.SortFunc(all, func(a, b Sent) int { return cmp.Compare(a.At, b.At) })
	}
	return out
}

// Acknowledged returns the number of samples acknowledged so far, by tenant.
func (l *Load) Acknowledged() map[string]int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := map[string]int64{}
	for i := range l.answers {
		if a := &l.answers[i]; a.Acked() {
			out[a.Tenant] += int64(a.Samples)
		}
	}
	return out
}

// Check counts the generated samples on every node. It returns a failure message for each count
// that differs from the acknowledged count, and another if any write was refused permanently.
func (l *Load) Check(ctx context.Context, nodes []*fleet.Node) (findings []string, err error) {
	if all := l.Answers().Refused().Which((*Answer).Final); len(all) > 0 {
		findings = append(findings, fmt.Sprintf("%d requests were refused permanently, for example: %s", len(all), all[0].Says))
	}
	acked := l.Acknowledged()
	for _, n := range nodes {
		for _, tenant := range slices.Sorted(maps.Keys(acked)) {
			found, err := CountOn(ctx, n, tenant, l.began.Add(-l.config.Back))
			if err != nil {
				return findings, fmt.Errorf("count stored samples: %w", err)
			}
			if want := acked[tenant]; found < want || found > want+l.abandoned[tenant] {
				findings = append(findings, fmt.Sprintf("%s returns %d samples for tenant %s, but %d were acknowledged", n.Name, found, tenant, want))
			}
		}
	}
	return findings, nil
}

// CountOn queries a node for the number of a tenant's samples since the given time. It queries one
// metric name at a time to keep the queries small.
func CountOn(ctx context.Context, n *fleet.Node, tenant string, since time.Time) (int64, error) {
	now := time.Now()
	span := int(now.Sub(since).Seconds()) + 2
	var all int64
	for i := range Names {
		found, err := n.Sum(ctx, tenant, fmt.Sprintf(`sum(count_over_time(%s[%ds]))`, Name(i), span), now)
		if err != nil {
			return all, err
		}
		all += found
	}
	return all, nil
}

// Number returns the numeric ID of the generated series with the given `__name__` and `pod` label
// values. Only series with at least nine labels have a pod label.
func Number(name, pod string) (int, error) {
	i, err1 := strconv.Atoi(name[strings.LastIndexByte(name, '_')+1:])
	p, err2 := strconv.Atoi(pod[strings.LastIndexByte(pod, '-')+1:])
	if err1 != nil || err2 != nil {
		return 0, fmt.Errorf("not a generated series: metric %s, pod %s", name, pod)
	}
	return p*Names + i, nil
}

// Find returns the template that contains a series, and the index of the series in that template.
func (l *Load) Find(tenant string, number int) (t *Template, at int, err error) {
	k := slices.Index(l.config.Tenants, tenant)
	if k < 0 || number >= l.config.Series/len(l.config.Tenants) {
		return nil, 0, fmt.Errorf("series %d of tenant %s does not belong to this load", number, tenant)
	}
	perTenant := len(l.Templates) / len(l.config.Tenants)
	return l.Templates[k*perTenant+number/l.config.PerRequest], number % l.config.PerRequest, nil
}

// Hashes returns the label hash of each series, which determines its slot.
func (t *Template) Hashes() ([]uint64, error) {
	var b wire.Batch
	if err := wire.WalkV1(t.body, wire.Limits{MaxTime: 1 << 60}, &b); err != nil {
		return nil, err
	}
	out := make([]uint64, 0, len(b.Series))
	for _, s := range b.Series {
		out = append(out, s.Hash)
	}
	if len(out) != t.Samples() {
		return nil, fmt.Errorf("a request with %d series was decoded as %d series", t.Samples(), len(out))
	}
	return out, nil
}

// Sample is a float sample read from a store.
type Sample struct {
	At    int64 // Unix milliseconds
	Value float64
}

// Chunks reads a tenant's series from a node's local store over the StoreAPI, and passes every
// chunk to the callback. If name is not empty, only series with that metric name are read. The
// chunks of a series are passed consecutively.
func Chunks(ctx context.Context, n *fleet.Node, tenant, name string, each func(series int, chunk []Sample) error) error {
	metric := &storepb.LabelMatcher{Type: storepb.LabelMatcher_EQ, Name: "__name__", Value: name}
	if name == "" {
		metric.Type = storepb.LabelMatcher_NRE
		metric.Value = "|recorded:.+|muster_rule_.+" // excludes the results of rules
	}
	err := n.Series(ctx, &storepb.SeriesRequest{MaxTime: math.MaxInt64 / 2, ResponseBatchSize: 64, Matchers: []*storepb.LabelMatcher{
		{Type: storepb.LabelMatcher_EQ, Name: "tenant_id", Value: tenant}, metric,
	}}, func(s *storepb.Series) error {
		if s == nil {
			return nil
		}
		labels := map[string]string{}
		for _, l := range s.GetLabels() {
			labels[l.GetName()] = l.GetValue()
		}
		number, err := Number(labels["__name__"], labels["pod"])
		for _, c := range s.GetChunks() {
			var samples []Sample
			if err == nil {
				samples, err = decode(c.GetRaw().GetData())
			}
			if err == nil {
				err = each(number, samples)
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("read the store of %s for tenant %s: %w", n.Name, tenant, err)
	}
	return nil
}

func decode(data []byte) (all []Sample, err error) {
	chunk, err := chunkenc.FromData(chunkenc.EncXOR, data)
	if err != nil {
		return nil, err
	}
	it := chunk.Iterator(nil)
	for it.Next() == chunkenc.ValFloat {
		at, v := it.At()
		all = append(all, Sample{at, v})
	}
	return all, it.Err()
}
