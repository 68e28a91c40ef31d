package large

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

type (
	chunkFunc = func(series int, chunk []load.Sample) error
	// A chunkSource passes the chunks of one metric to a function, in any order. They may overlap.
	chunkSource func(each chunkFunc) error
)

func replicaChunks(ctx context.Context, n *fleet.Node, metric int) chunkSource {
	return func(each chunkFunc) error { return load.Chunks(ctx, n, tenant, load.Name(metric), each) }
}

// countSamples counts distinct samples, because two erasures at once leave two copies of a block.
func countSamples(source chunkSource) (int, error) {
	seen := map[[2]int64]bool{}
	err := source(func(series int, chunk []load.Sample) error {
		for _, s := range chunk {
			seen[[2]int64{int64(series), s.At}] = true
		}
		return nil
	})
	return len(seen), err
}

// expectation describes the samples that every replica must have.
type expectation struct {
	requests    [][]load.Sent // the acknowledged requests of each perRequest series, sorted by time
	erasedUntil int64
}

// expect returns the samples that have been acknowledged and not erased.
func (r *run) expect() expectation {
	ledger := r.load.Ledger()
	e := expectation{erasedUntil: r.erasedUntil}
	for _, t := range r.load.Templates {
		e.requests = append(e.requests, ledger[t])
	}
	return e
}

// samplesOf returns the requests whose sample a series must have.
func (e expectation) samplesOf(series int) []load.Sent {
	sent := e.requests[series/perRequest]
	if series%load.Names != erasedMetric {
		return sent
	}
	first, _ := search(sent, e.erasedUntil+1)
	return sent[first:]
}

func search(sent []load.Sent, at int64) (int, bool) {
	return slices.BinarySearchFunc(sent, at, func(s load.Sent, at int64) int { return cmp.Compare(s.At, at) })
}

// count is the result of comparisons, in samples.
type count struct {
	found, missing, wrong int
	unacknowledged        int    // includes deleted samples, and samples that are newer than the expectation
	firstMissing          string // describes a missing sample
}

func (c count) complete() bool { return c.found > 0 && c.missing == 0 && c.wrong == 0 }

func (c count) String() string {
	return fmt.Sprintf("%d of %d acknowledged samples, %d wrong values and %d other samples%s", c.found, c.found+c.missing, c.wrong, c.unacknowledged, c.firstMissing)
}

// compare compares the timestamps and values of one metric, and adds the result to c.
func (e expectation) compare(metric int, source chunkSource, c *count) error {
	seen := map[int][]bool{}
	for series := metric; series < len(e.requests)*perRequest; series += load.Names {
		seen[series] = make([]bool, len(e.samplesOf(series)))
	}
	err := source(func(series int, chunk []load.Sample) error {
		found, ok := seen[series]
		if !ok {
			return fmt.Errorf("series %d was never sent as %s", series, load.Name(metric))
		}
		sent := e.samplesOf(series)
		for _, s := range chunk {
			i, acknowledged := search(sent, s.At)
			switch {
			case !acknowledged:
				c.unacknowledged++
			case s.Value != value(series, sent[i].Round):
				c.wrong++
			case !found[i]:
				found[i] = true
				c.found++
			}
		}
		return nil
	})
	for series, found := range seen {
		for i := range found {
			if found[i] {
				continue
			}
			if c.missing == 0 {
				c.firstMissing = fmt.Sprintf("; series %d of %s lacks time %d", series, load.Name(metric), e.samplesOf(series)[i].At)
			}
			c.missing++
		}
	}
	return err
}

// check returns an error unless the source has all expected samples of a metric.
func (e expectation) check(owner string, metric int, source chunkSource) error {
	var c count
	if err := e.compare(metric, source, &c); err != nil {
		return err
	}
	if !c.complete() {
		return fmt.Errorf("of one metric, %s has %v", owner, c)
	}
	return nil
}
