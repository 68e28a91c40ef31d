package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// storeCheck compares each store's samples with the acknowledged samples. It reads each store
// directly over the StoreAPI, and keeps one chunk in memory at a time. The number of series per
// request must be a multiple of load.Names.
type storeCheck struct {
	load    *load.Load
	tenants []string
	table   testbed.Table
	slots   map[*load.Template][]int // slot of each series in a template
}

// newStoreCheck returns a storeCheck that uses the given node's slot table. The shards map has
// each tenant's number of shards.
func newStoreCheck(ctx context.Context, n *fleet.Node, l *load.Load, tenants []string, shards map[string]int) (*storeCheck, error) {
	table, err := testbed.TableOf(ctx, n)
	if err != nil {
		return nil, err
	}
	c := &storeCheck{load: l, tenants: tenants, table: table, slots: map[*load.Template][]int{}}
	for _, t := range l.Templates {
		if c.slots[t], err = table.SlotsOf(t, shards[t.Tenant]); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// CheckReplicas returns an error unless each node has exactly the acknowledged samples of its slots. The load must
// have stopped, and its only tenant must use all slots. The StoreAPI must have TLS disabled.
func CheckReplicas(ctx context.Context, nodes []*fleet.Node, l *load.Load) error {
	c, err := newStoreCheck(ctx, nodes[0], l, []string{l.Templates[0].Tenant}, nil)
	if err != nil {
		return err
	}
	var failed []error
	for _, n := range nodes {
		count, err := c.count(ctx, n, l.Ledger(), "", 0)
		if err == nil && (count.Wanted == 0 || !count.whole()) {
			err = errors.New(count.String())
		}
		failed = append(failed, err)
	}
	return errors.Join(failed...)
}

// StoreCount is the result of comparing one store with the acknowledged samples that it should
// hold.
type StoreCount struct {
	Store string
	// Wanted counts the acknowledged samples that belong to the store's slots. Missing counts how
	// many of them are absent. First and Last are the oldest and newest timestamps of the missing
	// samples, and Tenants is the number of tenants affected.
	Wanted, Missing int64
	First, Last     int64
	Tenants         int
	// Repeated counts samples that are in more than one chunk, which is harmless because readers
	// merge them. Twice counts duplicates within a chunk, Wrong counts samples with a wrong value,
	// Unknown counts samples that were never acknowledged, and Foreign counts samples in slots of
	// other nodes.
	Repeated, Twice, Wrong, Unknown, Foreign int64
	// Example describes the first invalid sample.
	Example string
}

func (r StoreCount) String() string {
	s := fmt.Sprintf("%s has %d of %d samples", r.Store, r.Wanted-r.Missing, r.Wanted)
	if r.Missing > 0 {
		s += fmt.Sprintf(", %d are missing in %d tenants, from %s to %s", r.Missing, r.Tenants,
			time.UnixMilli(r.First).Format(time.TimeOnly), time.UnixMilli(r.Last).Format(time.TimeOnly))
	}
	for _, x := range []struct {
		n    int64
		what string
	}{{r.Repeated, "in several chunks"}, {r.Twice, "TWICE in a chunk"}, {r.Wrong, "with a WRONG value"}, {r.Unknown, "that NOBODY sent"}, {r.Foreign, "in slots of OTHER nodes"}} {
		if x.n > 0 {
			s += fmt.Sprintf(", %d %s", x.n, x.what)
		}
	}
	if r.Example != "" {
		s += ", such as " + r.Example
	}
	return s
}

// whole reports whether the store has every expected sample and no invalid samples.
func (r StoreCount) whole() bool { return r.Missing+r.Twice+r.Wrong+r.Unknown+r.Foreign == 0 }

// count compares a node's store with the acknowledged samples, assuming that no slot has moved. If a
// metric name is given, only that metric's series are checked, and the last argument must be the index
// i for which load.Name(i) returns that name.
func (c *storeCheck) count(ctx context.Context, n *fleet.Node, want load.Ledger, name string, part int) (StoreCount, error) {
	r := StoreCount{Store: n.Name}
	for _, tenant := range c.tenants {
		of := &tenantCheck{storeCheck: c, tenant: tenant, want: want, report: &r, seen: map[*load.Template][]bool{}}
		before := r.Missing
		if err := load.Chunks(ctx, n, tenant, name, of.add); err != nil {
			return r, err
		}
		of.finish()
		of.absent(func(i int) bool { return name == "" || i%load.Names == part })
		if r.Missing > before {
			r.Tenants++
		}
	}
	return r, nil
}

// copies checks that each acknowledged sample has three replicas across all stores,
// regardless of slot assignment. If a metric name is given, only that metric's series are checked, and
// the last argument must be the index i for which load.Name(i) returns that name.
func (c *storeCheck) copies(ctx context.Context, nodes []*fleet.Node, want load.Ledger, name string, part int) (StoreCount, error) {
	r := StoreCount{Store: "the cluster"}
	for _, tenant := range c.tenants {
		holders := map[*load.Template][]uint8{} // for each sample, a bitmask of the nodes that store it
		for t, sent := range want {
			if t.Tenant == tenant {
				holders[t] = make([]uint8, t.Samples()*len(sent))
			}
		}
		for k, n := range nodes {
			if err := load.Chunks(ctx, n, tenant, name, func(series int, chunk []load.Sample) error {
				t, i, err := c.load.Find(tenant, series)
				for _, s := range chunk {
					if at, sent := find(want[t], s); sent && s.Value == load.Value(i, want[t][at].Round) {
						holders[t][i*len(want[t])+at] |= 1 << k
					}
				}
				return err
			}); err != nil {
				return r, err
			}
		}
		before := r.Missing
		for t, all := range holders {
			for k, have := range all {
				if name != "" && k/len(want[t])%load.Names != part {
					continue
				}
				r.Wanted += 3
				for range 3 - bits.OnesCount8(have) {
					r.miss(want[t][k%len(want[t])].At)
				}
			}
		}
		if r.Missing > before {
			r.Tenants++
		}
	}
	return r, nil
}

// find returns the index of the request with the sample's timestamp, and whether there is such a
// request.
func find(sent []load.Sent, s load.Sample) (int, bool) {
	return slices.BinarySearchFunc(sent, s.At, func(s load.Sent, at int64) int { return int(s.At - at) })
}

// tenantCheck checks one tenant's chunks as they are streamed. The chunks of a series arrive
// consecutively.
type tenantCheck struct {
	*storeCheck
	tenant string
	want   load.Ledger
	report *StoreCount
	seen   map[*load.Template][]bool

	// The first two fields identify the series being checked, by its request template and its index
	// there. The marks slice counts how often each of the series' expected samples has been seen.
	of    *load.Template
	at    int
	marks []uint8
}

func (c *tenantCheck) holds(t *load.Template, i int) bool {
	return slices.Contains(c.table.Slots[c.slots[t][i]].Replicas, c.report.Store)
}

// add checks one chunk of a series against the acknowledged samples.
func (c *tenantCheck) add(series int, chunk []load.Sample) error {
	t, i, err := c.load.Find(c.tenant, series)
	if err != nil {
		return err
	}
	if t != c.of || i != c.at {
		c.finish()
		c.of, c.at = t, i
		c.marks = append(c.marks[:0], make([]uint8, len(c.want[t]))...)
		if c.seen[t] == nil {
			c.seen[t] = make([]bool, t.Samples())
		}
		c.seen[t][i] = true
	}
	want, holds := c.want[t], c.holds(t, i)
	for k, s := range chunk {
		next, sent := find(want, s)
		switch {
		case k > 0 && s.At == chunk[k-1].At:
			c.found(&c.report.Twice, s.At)
		case !holds:
			c.found(&c.report.Foreign, s.At)
		case !sent:
			c.found(&c.report.Unknown, s.At)
		case s.Value != load.Value(i, want[next].Round):
			c.found(&c.report.Wrong, s.At)
		default:
			c.marks[next] = min(c.marks[next], math.MaxUint8-1) + 1
		}
	}
	return nil
}

func (c *tenantCheck) found(count *int64, at int64) {
	*count++
	if c.report.Example == "" {
		c.report.Example = fmt.Sprintf("series %d in a request of tenant %s at %s", c.at, c.tenant, time.UnixMilli(at).Format("15:04:05.000"))
	}
}

// finish adds the current series to the report after its last chunk has arrived.
func (c *tenantCheck) finish() {
	if c.of == nil || !c.holds(c.of, c.at) {
		return
	}
	for i, m := range c.marks {
		c.report.Wanted++
		if m == 0 {
			c.report.miss(c.want[c.of][i].At)
		} else {
			c.report.Repeated += int64(m - 1)
		}
	}
}

// absent counts the samples of series that are entirely missing from the store.
func (c *tenantCheck) absent(asked func(i int) bool) {
	for t, sent := range c.want {
		for i := range t.Samples() {
			if t.Tenant != c.tenant || !asked(i) || !c.holds(t, i) || c.seen[t] != nil && c.seen[t][i] {
				continue
			}
			for _, s := range sent {
				c.report.Wanted++
				c.report.miss(s.At)
			}
		}
	}
}

func (r *StoreCount) miss(at int64) {
	if r.Missing == 0 {
		r.First, r.Last = at, at
	}
	r.Missing, r.First, r.Last = r.Missing+1, min(r.First, at), max(r.Last, at)
}
