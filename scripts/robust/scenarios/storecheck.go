package scenarios

import (
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// storeCheck compares what each store has with what was acknowledged. It asks a store alone,
// over its StoreAPI, and keeps one chunk at a time in memory. Requests must have a multiple of
// load.Names series.
type storeCheck struct {
	load    *load.Load
	tenants []string
	table   testbed.Table
	slots   map[*load.Template][]int // of a template's series
}

// newStoreCheck reads the slot table from a node.
func newStoreCheck(ctx context.Context, n *fleet.Node, l *load.Load, tenants []string) (*storeCheck, error) {
	table, err := testbed.TableOf(ctx, n)
	if err != nil {
		return nil, err
	}
	c := &storeCheck{load: l, tenants: tenants, table: table, slots: map[*load.Template][]int{}}
	for _, t := range l.Templates {
		if c.slots[t], err = table.SlotsOf(t); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// StoreCount is what one store has of the acknowledged samples that it should have.
type StoreCount struct {
	Store string
	// Wanted samples are those of the slots that the store holds; Missing of them are not
	// there, with times from First to Last, of so many Tenants.
	Wanted, Missing int64
	First, Last     int64
	Tenants         int
	// Repeated samples are in more than one chunk, which readers merge. Twice are samples that
	// one chunk has twice, Wrong those with another value, Unknown those that were not
	// acknowledged, and Foreign those that belong to a slot of other nodes.
	Repeated, Twice, Wrong, Unknown, Foreign int64
	// Example is the first series with something that must not be.
	Example string
}

func (r StoreCount) String() string {
	s := fmt.Sprintf("%s has %d of %d samples", r.Store, r.Wanted-r.Missing, r.Wanted)
	if r.Missing > 0 {
		s += fmt.Sprintf(", %d are missing, of %d tenants, from %s to %s", r.Missing, r.Tenants,
			time.UnixMilli(r.First).Format(time.TimeOnly), time.UnixMilli(r.Last).Format(time.TimeOnly))
	}
	for _, x := range []struct {
		n    int64
		what string
	}{{r.Repeated, "in several chunks"}, {r.Twice, "TWICE in a chunk"}, {r.Wrong, "with a WRONG value"}, {r.Unknown, "that NOBODY sent"}, {r.Foreign, "of slots of OTHER nodes"}} {
		if x.n > 0 {
			s += fmt.Sprintf(", %d %s", x.n, x.what)
		}
	}
	if r.Example != "" {
		s += ", such as " + r.Example
	}
	return s
}

// whole says whether the store has each sample once, and nothing else.
func (r StoreCount) whole() bool { return r.Missing+r.Twice+r.Wrong+r.Unknown+r.Foreign == 0 }

// count compares a node's store with the ledger; no slot may have moved. If name is not empty, it looks at the series
// with this metric name only, which load.Name returned for part.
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

// copies counts how often the stores together have each sample of the ledger, wherever slots are. Three
// copies are wanted. name and part are those of count.
func (c *storeCheck) copies(ctx context.Context, nodes []*fleet.Node, want load.Ledger, name string, part int) (StoreCount, error) {
	r := StoreCount{Store: "the cluster"}
	for _, tenant := range c.tenants {
		holders := map[*load.Template][]uint8{} // for each series and sample, a bit for each node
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

// find is the position of a sample's time in what was sent.
func find(sent []load.Sent, s load.Sample) (int, bool) {
	return slices.BinarySearchFunc(sent, s.At, func(s load.Sent, at int64) int { return int(s.At - at) })
}

// tenantCheck compares the series of one tenant as they arrive. Those of one series follow each
// other.
type tenantCheck struct {
	*storeCheck
	tenant string
	want   load.Ledger
	report *StoreCount
	seen   map[*load.Template][]bool

	// of and at are the series that arrives, marks how often each of its samples was there.
	of    *load.Template
	at    int
	marks []uint8
}

func (c *tenantCheck) holds(t *load.Template, i int) bool {
	return slices.Contains(c.table.Slots[c.slots[t][i]].Replicas, c.report.Store)
}

// add compares a chunk of a series.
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
		c.report.Example = fmt.Sprintf("series %d of a request of %s at %s", c.at, c.tenant, time.UnixMilli(at).Format("15:04:05.000"))
	}
}

// finish counts the series whose chunks have all arrived.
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

// absent counts the series of which the store had nothing.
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
