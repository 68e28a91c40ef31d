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

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// maxSources is how many replicas send at the same time.
const maxSources = 8

// fill fetches what the other replicas have in the minutes of one window.
type fill struct {
	*Healer
	st *state.State
	in diff.Minutes
	of scope
	// hanging are members that are not asked again, skipped the tenants that were deleted meanwhile.
	// Both hold for all windows.
	hanging map[string]bool
	skipped map[tsdb.Key]bool
	failed  []error
}

// fetchAll fetches what the other replicas have in some ascending minutes.
func (h *Healer) fetchAll(ctx context.Context, st *state.State, minutes []int64, of scope, proven proof) error {
	var errs []error
	hanging, skipped := map[string]bool{}, map[tsdb.Key]bool{}
	for _, window := range h.windows(minutes) {
		// A part of a window cuts chunks, which then differ from the source's.
		of.heard, of.chunksFirst = answers{}, time.Duration(len(window))*time.Minute == h.cfg.Window
		f := &fill{Healer: h, st: st, in: diff.NewMinutes(window), of: of, hanging: hanging, skipped: skipped}
		// Acknowledged samples of a slot come from one replica, so several send different series, which make
		// one block. Otherwise a second replica has mostly the same, and sends nothing once the first has.
		sources := 1
		if of.acknowledged {
			sources = maxSources
		}
		for some := range slices.Chunk(append(h.peers(st), h.keptStores(st)...), sources) {
			f.from(ctx, some)
		}
		if !proven(f.in, of.heard, len(f.failed) > 0) {
			errs = append(errs, fmt.Errorf("%w from %s to %s: %w", errTooFew, minuteText(window[0]), minuteText(window[len(window)-1]),
				cmp.Or(errors.Join(f.failed...), errSilent)))
			continue
		}
		if of.tenants == nil { // nobody waits for what some tenants lack
			h.progress.step(len(window))
		}
	}
	for k := range skipped {
		if !h.isDeleted(k) {
			errs = append(errs, fmt.Errorf("%w for tenant %s, which was deleted for a moment", errTooFew, k.Tenant))
		}
	}
	return errors.Join(errs...)
}

// from fetches from some replicas at once. Each counts as heard if all that it has is here then.
func (f *fill) from(ctx context.Context, peers []peer) {
	before := maps.Clone(f.of.heard)
	var errs []error
	for key, sources := range f.compareAll(ctx, peers) {
		switch err := f.fetch(ctx, key, sources); {
		case err == nil:
		case f.isDeleted(key):
			f.skipped[key] = true
		default:
			errs = append(errs, fmt.Errorf("tenant %s: %w", key.Tenant, err))
		}
		if len(errs) > 0 && (len(peers) > 1 || errors.Is(errs[len(errs)-1], errHangs)) {
			break
		}
	}
	if len(errs) == 0 {
		return
	}
	for _, p := range peers {
		if f.of.heard[p.store] = before[p.store]; before[p.store] == nil {
			delete(f.of.heard, p.store)
		}
	}
	if len(peers) == 1 {
		f.fail(peers[0], errors.Join(errs...))
		return
	}
	for _, p := range peers { // others may have what the one that failed was to send
		f.from(ctx, []peer{p})
	}
}

// source is a replica that may have samples of a tenant which this store lacks.
type source struct {
	comparison // from the first minute that differs to the last
	peer       peer
	gaps       []*peerpb.Interval // when it was compared
}

// compareAll says which of some replicas to fetch from, by tenant.
func (f *fill) compareAll(ctx context.Context, peers []peer) map[tsdb.Key][]source {
	wanted := map[tsdb.Key][]source{}
	for _, p := range peers {
		if f.hanging[p.node] {
			f.fail(p, errHangs)
			continue
		}
		gaps, err := f.compareWith(ctx, f.st, p, f.in, f.of, func(c comparison, d difference) error {
			if n := len(d.minutes); n > 0 {
				c.in = c.in.Between(d.minutes[0], d.minutes[n-1]) // a chunk is copied only if none of its minutes is left out
				wanted[d.key] = append(wanted[d.key], source{c, p, d.gaps})
			}
			return nil
		})
		if err != nil {
			f.fail(p, err)
			continue
		}
		f.of.heard[p.store] = append(f.of.heard[p.store], gaps)
		for k, lost := range gaps {
			if slices.Contains(lost, notCompared) {
				f.skipped[k] = true
			}
		}
	}
	for key, all := range wanted { // a member that hangs is not heard, unless that began after another of its stores
		if wanted[key] = slices.DeleteFunc(all, func(s source) bool { return f.hanging[s.peer.node] && f.of.heard[s.peer.store] == nil }); len(wanted[key]) == 0 {
			delete(wanted, key)
		}
	}
	return wanted
}

func (f *fill) fail(p peer, err error) {
	f.failed = append(f.failed, fmt.Errorf("%s: %w", p.node, err))
	f.hanging[p.node] = f.hanging[p.node] || errors.Is(err, errHangs)
}

var errLostSince = errors.New("has lost samples since it was compared")

// fetch writes the samples of a tenant that some replicas have and this store lacks to blocks.
func (f *fill) fetch(ctx context.Context, key tsdb.Key, sources []source) error {
	ctx, cancel := context.WithCancel(ctx) // ends the streams
	defer cancel()
	var (
		minutes []int64
		sent    []*prom.RemoteSeries
		slots   []func(hash uint64) bool
	)
	for _, s := range sources {
		mint, maxt := s.in.Range()
		set, err := prom.SelectRemote(ctx, s.conn, &peerpb.SelectRequest{
			Tenant: key.Tenant, Incarnation: key.Incarnation, MinTime: mint, MaxTime: maxt,
			Matchers: []*peerpb.Matcher{{}}, // all series
			Slots:    &peerpb.Slots{Total: uint32(s.slots.Total), Set: s.slots.Bits},
		})
		if err != nil {
			return err
		}
		chosen, err := s.slots.SeriesOf(key.Tenant)
		if err != nil {
			return err
		}
		minutes, sent, slots = slices.AppendSeq(minutes, s.in.All()), append(sent, set), append(slots, chosen)
	}
	slices.Sort(minutes)
	ctx = tsdb.WithHashFilter(ctx, func(hash uint64) bool { // for this store's own series
		return slices.ContainsFunc(slots, func(chosen func(uint64) bool) bool { return chosen(hash) })
	})
	err := f.write(ctx, key, diff.NewMinutes(minutes), sent)
	for i, s := range sources {
		if errors.Is(sent[i].Err(), errHangs) {
			f.hanging[s.peer.node] = true
		}
		if err == nil && !s.unchanged(f.st.Store(s.peer.store).GetId(), sent[i].Stores()) {
			err = fmt.Errorf("%s %w", s.peer.node, errLostSince)
		}
	}
	return err
}

// unchanged says whether series have come from the store that was compared, and it had no new gap then.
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

// write makes blocks of those samples in some minutes that this store lacks. A block needs no upload if
// every source has reported its samples as shipped.
func (h *Healer) write(ctx context.Context, key tsdb.Key, in diff.Minutes, sent []*prom.RemoteSeries) error {
	sets := make([]storage.ChunkSeriesSet, len(sent))
	for i, set := range sent {
		sets[i] = set
	}
	theirs := storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
	mint, maxt := in.Range()
	ours, err := h.cfg.Data.RepairQuerier(key, mint, maxt)
	if err != nil {
		return err
	}
	defer ours.Close()
	missing, samples := diff.NewMissing(diff.Series(ctx, ours, in), theirs, in, prom.MergeChunks), uint64(0)
	for more := true; more; {
		if h.checkSpace != nil {
			if err := h.checkSpace(); err != nil {
				return err
			}
		}
		err := h.cfg.Data.AddBlock(key, func(dir string) (meta promtsdb.BlockMeta, err error) {
			meta, more, err = missing.WriteBlock(ctx, dir)
			samples = meta.Stats.NumSamples
			blockdir.MarkShipped(&meta, prom.SharedBucket(sent))
			return meta, err
		})
		if err != nil {
			return err
		}
		h.progress.add(samples)
		h.met.samples.Add(float64(samples))
	}
	return nil
}
