package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// dispute holds the slots and minutes of one window in which a tenant's replicas have different values.
type dispute struct {
	key     tsdb.Key
	slots   ring.SlotSet
	minutes map[int64]bool
	// sources lists the nodes on which the values were seen. A poll fails without them.
	sources []string
}

func newDispute(key tsdb.Key, sources []source) dispute {
	d := dispute{key: key, minutes: map[int64]bool{}, slots: ring.SlotSet{Total: ring.MaxSlots, Bits: make([]byte, ring.MaxSlots/8)}}
	for _, s := range sources {
		d.sources = append(d.sources, s.peer.node)
	}
	return d
}

// add includes a timestamp of the series with the given label hash.
func (d dispute) add(series uint64, t int64) {
	slot := ring.KeyOf(ring.TenantHash(d.key.Tenant), series).Slot(d.slots.Total)
	d.slots.Bits[slot/8] |= 1 << (slot % 8)
	d.minutes[diff.MinuteOf(t)] = true
}

// conflict is a diff.Conflict with the state of its replicas.
type conflict struct {
	*diff.Conflict
	stores []ring.Store // the store of each series set
	absent int          // the highest coverage.Voters.Absent
	silent bool
}

func (c conflict) storesOf(nodes uint32) (stores []ring.Store) {
	for _, i := range c.Sets(nodes) {
		stores = append(stores, c.stores[i])
	}
	return stores
}

// recount counts the poll again, with the epochs of its series.
func (c *conflict) recount(st *state.State, parts []coverage.Part, series ring.Key) {
	bitOf := func(s ring.Store) uint32 { return c.Nodes(func(set int) bool { return c.stores[set] == s }) }
	voters, silent := coverage.VotersOf(parts, series, c.Time, c.storesOf(c.Voters()|c.Abstainers()), bitOf)
	var epochs []vote.Epoch
	for _, v := range voters {
		epochs = append(epochs, vote.Epoch(v))
		c.absent = max(c.absent, v.Absent)
	}
	c.silent = silent
	c.Recount(coverage.LowestQuorum(st), epochs)
}

// poll reads the disputed series from every member that may have them, and calls each for every local
// sample whose timestamp has several values.
func (f *windowFetch) poll(ctx context.Context, d dispute, each func(conflict) error) error {
	ctx, cancel := context.WithCancel(ctx) // canceling closes the gRPC streams
	defer cancel()
	in, st := diff.NewMinutes(slices.Sorted(maps.Keys(d.minutes))), f.st
	period, self, tenant := periodOf(in), f.self(st), st.TenantWithData(d.key.Tenant)
	inSlots, err := d.slots.SeriesOf(d.key.Tenant)
	if err != nil {
		return err
	}
	marks := f.cfg.Watermarks.Answer(d.key) // first, so that the querier has the samples that they claim
	ours, err := f.cfg.Data.RepairQuerier(d.key, period.Begin, period.End)
	if err != nil {
		return err
	}
	defer ours.Close()
	sets, stores := []storage.ChunkSeriesSet{diff.Series(vote.WithMarkedCopies(tsdb.WithHashFilter(ctx, inSlots)), ours, in)}, []ring.Store{self}
	copies := map[ring.Store][]coverage.Copy{}
	for _, m := range st.Members() {
		copies[ring.Store(m.GetStore())] = []coverage.Copy{{Node: ring.Store(m.GetStore()), Silent: true}}
	}
	own := read.StoreAnswer(nil, f.cfg.Data.Status(d.key))
	own.Watermarks = marks
	copies[self] = []coverage.Copy{coverage.CopyOf(self, own, st.ReachOf(tenant))}
	holders := coverage.Stores(st, tenant, period)
	for _, p := range f.peers(st) {
		if f.timedOut[p.node] || !holders[p.store] && !slices.Contains(d.sources, p.node) {
			continue
		}
		set, answer, err := f.requestVotes(ctx, p, d, period)
		if errors.Is(err, errRecvTimeout) {
			f.timedOut[p.node] = true
		} else if err == nil {
			sets, stores, copies[p.store] = append(sets, set), append(stores, p.store), []coverage.Copy{coverage.CopyOf(p.store, answer, st.ReachOf(tenant))}
		}
	}
	for _, node := range d.sources {
		if !slices.Contains(stores, ring.Store(st.Member(node).GetStore())) {
			return fmt.Errorf("compare values: %s did not respond", node)
		}
	}
	view := coverage.View{State: st, Now: f.cfg.clock().UnixMilli(), Tenant: d.key.Tenant, Copies: func(s ring.Store) []coverage.Copy { return copies[s] }}
	var parts []coverage.Part
	for _, source := range coverage.UnexpiredSources(st, tenant, period, view.Now, period.Begin) {
		parts = append(parts, view.Judge(source)...)
	}
	return diff.Conflicts(ctx, sets, in, func(found *diff.Conflict) error {
		c, hash := conflict{Conflict: found, stores: stores}, found.Labels.Hash()
		if !inSlots(hash) { // the hash filter does not apply to the head
			return nil
		}
		c.recount(st, parts, ring.KeyOf(ring.TenantHash(d.key.Tenant), hash))
		return each(c)
	})
}

// requestVotes returns a member's disputed series and the state of its store. A stream reports the
// state only at its end, so a request for no slots comes first.
func (f *windowFetch) requestVotes(ctx context.Context, p peer, d dispute, period ring.Period) (storage.ChunkSeriesSet, *peerpb.StoreAnswer, error) {
	conn, err := f.cfg.Dial(ctx, p.node)
	if err != nil {
		return nil, nil, err
	}
	request := func(slots ring.SlotSet) (*read.RemoteSeries, error) {
		return read.SelectRemote(ctx, f.withRecvTimeout(conn, p.node), &peerpb.SelectRequest{
			Tenant: d.key.Tenant, Incarnation: d.key.Incarnation, MinTime: period.Begin, MaxTime: period.End,
			Matchers: []*peerpb.Matcher{{}}, Slots: &peerpb.Slots{Total: uint32(slots.Total), Set: slots.Bits}, MarkCopies: true,
		})
	}
	probe, err := request(ring.SlotSet{Total: 1, Bits: []byte{0}})
	if err != nil {
		return nil, nil, err
	}
	if probe.Next() || len(probe.Stores()) == 0 || !slices.Equal(probe.Stores()[0].GetStore(), f.st.Store(p.store).GetId()) {
		return nil, nil, cmp.Or(probe.Err(), errLostAfterCompare)
	}
	set, err := request(d.slots)
	return set, probe.Stores()[0], err
}

// settle polls the replicas and stores the results. It queues a repair for each other store that has an
// outvoted value. If a silent replica may still decide a tie, it returns the name of that series.
func (f *windowFetch) settle(ctx context.Context, d dispute) (waiting string, err error) {
	var (
		rulings  diff.Rulings
		tied     string
		ties     int
		outvoted = map[ring.Store]bool{}
	)
	write := func() (err error) {
		for err == nil && !rulings.Empty() {
			err = f.cfg.Data.AddBlock(d.key, func(dir string) (promtsdb.BlockMeta, error) {
				return rulings.WriteBlock(ctx, dir, f.cfg.Window.Milliseconds())
			})
		}
		return err
	}
	err = f.poll(ctx, d, func(c conflict) error {
		if c.Decided(c.absent) {
			for _, s := range c.storesOf(c.Outdated()) {
				outvoted[s] = true
			}
		} else {
			ties++
			tied = vote.Name(c.Labels)
			if c.silent {
				waiting = tied
			}
		}
		chunks, err := c.Rulings(c.absent)
		if err == nil && rulings.Add(c.Labels, chunks) {
			return write()
		}
		return err
	})
	if err = cmp.Or(err, write()); err != nil {
		return "", err
	}
	minutes := slices.Sorted(maps.Keys(d.minutes))
	if ties > 0 {
		f.cfg.Log.Warn("replicas have different values without a majority", "tenant", d.key.Tenant, "series", tied, "samples", ties, "from", minuteText(minutes[0]))
	}
	now := time.Now().UnixMilli()
	for s := range outvoted {
		if s == f.self(f.st) {
			f.cfg.Log.Info("replaced values with the majority's", "tenant", d.key.Tenant, "from", minuteText(minutes[0]))
		} else {
			f.cfg.Missed.Add(s, slices.Values(minutes), ring.Period{Begin: min(minutes[0]*time.Minute.Milliseconds(), now), End: now})
		}
	}
	return waiting, nil
}

// resolve settles a dispute. If a silent replica may still decide a tie, a replica polls again after
// each window. Copying fails instead, because nothing compares its samples later.
func (f *windowFetch) resolve(ctx context.Context, d dispute) error {
	switch waiting, err := f.settle(ctx, d); {
	case waiting == "":
		return err
	case f.forCopying:
		return fmt.Errorf("replicas have different values for %s, and a replica that may decide between them is not responding", waiting)
	}
	minutes, now := slices.Sorted(maps.Keys(d.minutes)), time.Now().UnixMilli()
	f.pollAgain(d.key.Tenant, minutes, ring.Period{Begin: min(minutes[0]*time.Minute.Milliseconds(), now), End: now})
	return nil
}
