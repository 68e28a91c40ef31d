package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// maxSources is the maximum number of replicas to fetch from concurrently.
const maxSources = 8

// windowFetch fetches missing samples from the other replicas for some minutes of one window.
type windowFetch struct {
	*fetcher
	st      *state.State
	minutes diff.Minutes
	scope   scope
	// timedOut holds the members that timed out and are not contacted again. The skipped map holds
	// the tenants that were deleted during the fetch. Both maps are shared by the fetches of all
	// time windows of one repair.
	timedOut   map[string]bool
	skipped    map[tsdb.Key]bool
	errs       []error
	forCopying bool
}

// fetchAll fetches the missing samples of the given minutes, which must be in ascending order, from
// the other replicas.
func (h *fetcher) fetchAll(ctx context.Context, st *state.State, minutes []int64, sc scope, proven proof) error {
	var errs []error
	timedOut, skipped := map[string]bool{}, map[tsdb.Key]bool{}
	for _, window := range h.windows(minutes) {
		// Reading only part of a block's time range trims chunks, which then differ from the other
		// replica's chunks. Compare chunk checksums only when the full range is read.
		sc.compared, sc.chunksFirst = comparedStores{}, time.Duration(len(window))*time.Minute == h.cfg.Window
		f := &windowFetch{fetcher: h, st: st, minutes: diff.NewMinutes(window), scope: sc, timedOut: timedOut, skipped: skipped}
		// When only acknowledged samples are repaired, each slot is fetched from one replica. Replicas can
		// then be read concurrently: they send different series, which go into one block. Otherwise, fetch
		// sequentially: a second replica has mostly the same samples, and sends nothing once the first has
		// delivered them.
		sources := 1
		if sc.acknowledged {
			sources = maxSources
		}
		for batch := range slices.Chunk(append(h.peers(st), h.keptStores(st)...), sources) {
			f.fetchFromPeers(ctx, batch)
		}
		if !proven(f.minutes, sc.compared, len(f.errs) > 0) {
			errs = append(errs, fmt.Errorf("%w from %s to %s: %w", errTooFewReplicas, minuteText(window[0]), minuteText(window[len(window)-1]),
				cmp.Or(errors.Join(f.errs...), errNoCompleteReplica)))
			continue
		}
		if sc.tenants == nil { // fetches for selected tenants do not count as repair progress
			h.progress.step(len(window))
		}
	}
	for k := range skipped {
		if !h.isDeleted(k) {
			errs = append(errs, fmt.Errorf("%w for tenant %s, which was deleted and restored during the repair", errTooFewReplicas, k.Tenant))
		}
	}
	return errors.Join(errs...)
}

// fetchFromPeers fetches from several replicas concurrently. A replica is recorded as compared only
// if all of its samples are in this store afterwards.
func (f *windowFetch) fetchFromPeers(ctx context.Context, peers []peer) {
	before := maps.Clone(f.scope.compared)
	var errs []error
	for key, sources := range f.compareAll(ctx, peers) {
		switch err := f.fetch(ctx, key, sources); {
		case err == nil:
		case f.isDeleted(key):
			f.skipped[key] = true
		default:
			errs = append(errs, fmt.Errorf("tenant %s: %w", key.Tenant, err))
		}
		if len(errs) > 0 && (len(peers) > 1 || errors.Is(errs[len(errs)-1], errRecvTimeout)) {
			break
		}
	}
	if len(errs) == 0 {
		return
	}
	for _, p := range peers {
		f.scope.compared[p.store] = before[p.store]
		if before[p.store] == nil {
			delete(f.scope.compared, p.store)
		}
	}
	if len(peers) == 1 {
		f.fail(peers[0], errors.Join(errs...))
		return
	}
	for _, p := range peers { // retry one by one: another replica may have the samples that the failed replica should have sent
		f.fetchFromPeers(ctx, []peer{p})
	}
}

// source is a replica that may have samples of a tenant that are missing from this store.
type source struct {
	comparison // comparison parameters, narrowed to the range from the first to the last minute that differs
	peer       peer
	gaps       []*peerpb.Interval // time ranges that the replica reported as incomplete when it was compared
}

// compareAll compares digests with the given replicas and returns, for each tenant, the replicas to
// fetch from.
func (f *windowFetch) compareAll(ctx context.Context, peers []peer) map[tsdb.Key][]source {
	wanted := map[tsdb.Key][]source{}
	for _, p := range peers {
		if f.timedOut[p.node] {
			f.fail(p, errRecvTimeout)
			continue
		}
		gaps, err := f.compareWith(ctx, f.st, p, f.minutes, f.scope, func(c comparison, d difference) error {
			if n := len(d.minutes); n > 0 {
				c.minutes = c.minutes.Between(d.minutes[0], d.minutes[n-1]) // fetch a contiguous range: a chunk can be copied as is only if all of its minutes are included
				wanted[d.key] = append(wanted[d.key], source{c, p, d.gaps})
			}
			return nil
		})
		if err != nil {
			f.fail(p, err)
			continue
		}
		f.scope.compared[p.store] = append(f.scope.compared[p.store], gaps)
		for k, lost := range gaps {
			if slices.Contains(lost, notCompared) {
				f.skipped[k] = true
			}
		}
	}
	for key, all := range wanted { // do not fetch from replicas that timed out, unless their comparison had already succeeded
		if wanted[key] = slices.DeleteFunc(all, func(s source) bool { return f.timedOut[s.peer.node] && f.scope.compared[s.peer.store] == nil }); len(wanted[key]) == 0 {
			delete(wanted, key)
		}
	}
	return wanted
}

func (f *windowFetch) fail(p peer, err error) {
	f.errs = append(f.errs, fmt.Errorf("%s: %w", p.node, err))
	f.timedOut[p.node] = f.timedOut[p.node] || errors.Is(err, errRecvTimeout)
}

var errLostAfterCompare = errors.New("lost samples after its digests were compared")

// fetch reads a tenant's series from the sources and writes the samples missing from this store to
// new blocks. If it meets different values for a timestamp, it polls all replicas.
func (f *windowFetch) fetch(ctx context.Context, key tsdb.Key, sources []source) error {
	ctx, cancel := context.WithCancel(ctx) // canceling closes the gRPC streams
	defer cancel()
	var (
		minutes  []int64
		received []*read.RemoteSeries
		slots    []func(hash uint64) bool
	)
	for _, s := range sources {
		mint, maxt := s.minutes.Range()
		set, err := read.SelectRemote(ctx, s.conn, &peerpb.SelectRequest{
			Tenant: key.Tenant, Incarnation: key.Incarnation, MinTime: mint, MaxTime: maxt,
			Matchers: []*peerpb.Matcher{{}}, // an empty matcher selects all series
			Slots:    &peerpb.Slots{Total: uint32(s.slots.Total), Set: s.slots.Bits},
		})
		if err != nil {
			return err
		}
		inSlots, err := s.slots.SeriesOf(key.Tenant)
		if err != nil {
			return err
		}
		minutes, received, slots = slices.AppendSeq(minutes, s.minutes.All()), append(received, set), append(slots, inSlots)
	}
	slices.Sort(minutes)
	filtered := tsdb.WithHashFilter(ctx, func(hash uint64) bool { // read only the local series in the slots that were requested from the other replicas
		return slices.ContainsFunc(slots, func(inSlots func(uint64) bool) bool { return inSlots(hash) })
	})
	disputed := newDispute(key, sources)
	err := f.write(filtered, key, diff.NewMinutes(minutes), received, disputed.add)
	for i, s := range sources {
		if errors.Is(received[i].Err(), errRecvTimeout) {
			f.timedOut[s.peer.node] = true
		}
		if err == nil && !s.unchanged(f.st.Store(s.peer.store).GetId(), received[i].Stores()) {
			err = fmt.Errorf("%s %w", s.peer.node, errLostAfterCompare)
		}
	}
	if err == nil && len(disputed.minutes) > 0 {
		return f.resolve(ctx, disputed)
	}
	return err
}

// unchanged reports whether the fetched series came from the store whose checksums were compared,
// and that store has reported no new loss of samples since the comparison.
func (s source) unchanged(id []byte, from []*peerpb.StoreAnswer) bool {
	isNew := func(g *peerpb.Interval) bool {
		return !slices.ContainsFunc(s.gaps, func(old *peerpb.Interval) bool {
			return old.GetMinTime() <= g.GetMinTime() && g.GetMaxTime() <= old.GetMaxTime() && g.GetNoticedMs() <= old.GetNoticedMs()
		})
	}
	return slices.ContainsFunc(from, func(a *peerpb.StoreAnswer) bool {
		return bytes.Equal(a.GetStore(), id) && !slices.ContainsFunc(a.GetGaps(), isNew)
	})
}

// write creates blocks from the received samples in the given minutes that are missing from this
// store. A block is marked as uploaded if every source reported that its samples are already in the
// bucket.
func (h *fetcher) write(ctx context.Context, key tsdb.Key, in diff.Minutes, received []*read.RemoteSeries, onConflict func(series uint64, t int64)) error {
	sets := make([]storage.ChunkSeriesSet, len(received))
	for i, set := range received {
		sets[i] = set
	}
	theirs := storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
	mint, maxt := in.Range()
	ours, err := h.cfg.Data.RepairQuerier(key, mint, maxt)
	if err != nil {
		return err
	}
	defer ours.Close()
	missing, samples := diff.NewMissing(diff.Series(ctx, ours, in), theirs, in, dedup.MergeChunks), uint64(0)
	missing.OnConflict(onConflict)
	for more := true; more; {
		if h.checkSpace != nil {
			if err := h.checkSpace(); err != nil {
				return err
			}
		}
		err := h.cfg.Data.AddBlock(key, func(dir string) (meta promtsdb.BlockMeta, err error) {
			meta, more, err = missing.WriteBlock(ctx, dir)
			samples = meta.Stats.NumSamples
			blockdir.Fetched.Mark(&meta)
			blockdir.MarkShipped(&meta, read.SharedBucket(received))
			return meta, err
		})
		if err != nil {
			return err
		}
		h.progress.add(samples)
		h.metrics.samples.Add(float64(samples))
	}
	return nil
}
