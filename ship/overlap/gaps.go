package overlap

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/importer"
)

const (
	// The search for the tenant's nearest sample begins with firstSearchMs, and widens by searchGrowth.
	firstSearchMs, searchGrowth = 60 * 60 * 1000, 8
	// chunkSamples is the number of samples in a chunk of Prometheus.
	chunkSamples = 120
	noTime       = math.MinInt64
)

// Gaps sends the blocks of an export of VictoriaMetrics, in the order of time. Each series gets only the times that
// the tenant lacks, and no counter reset that rounding has caused. It keeps 40 bytes for each series.
type Gaps struct {
	Tenant Tenant
	// EndMs is a time after which the tenant has no samples.
	EndMs int64
	// Damaged holds the times of the tenant's damaged blocks, which cannot be read, and count as gaps.
	Damaged tombstones.Intervals
	// LeftOut and Corrected count the samples that Send has left out or changed.
	LeftOut, Corrected uint64

	readable []readableTimes // nil before the first block
	seams    map[uint64]seam // by the hash of the labels
}

type readableTimes struct {
	span
	*tenantSource
}

// A seam is the state of a series after its last block.
type seam struct {
	// previous is the last sample up to the end of that block, and next the tenant's first sample after it.
	previous, next sample
	// The tenant has no sample from this time to next. It is math.MaxInt64 if that is not known.
	emptyFrom int64
}

// Send is like ImportBlock.Send. It fails if the tenant cannot be read.
func (g *Gaps) Send(ctx context.Context, b importer.ImportBlock, send func(io.Reader) error) (uint64, error) {
	if g.seams == nil {
		g.seams = map[uint64]seam{}
		if err := g.listMetrics(ctx); err != nil {
			return 0, unreadError(err)
		}
	}
	times := b.Times()
	b.ThinsLast = true
	b.Thin = &thinned{show: b.ShownAfterRewrite, thin: func(batch []*thinSeries) (uint64, error) { return g.thin(ctx, batch, times) }}
	corrected := g.Corrected
	sent, err := b.Send(ctx, send)
	if sent == 0 {
		g.Corrected = corrected
	}
	return sent, err
}

func unreadError(err error) error {
	return fmt.Errorf("read the tenant's samples, to import only the times that it lacks: %w", err)
}

func (g *Gaps) listMetrics(ctx context.Context) error {
	const margin = 2000 // the times of a lookup are rounded outwards to seconds
	from := int64(0)
	for _, damaged := range append(slices.Clone(g.Damaged), span{Mint: g.EndMs + 1, Maxt: g.EndMs}) {
		times := span{Mint: from, Maxt: damaged.Mint - 1}
		from = damaged.Maxt + 1
		if times.Maxt-times.Mint < 2*margin {
			continue
		}
		metrics, err := g.Tenant.Metrics(ctx, times.Mint+margin, times.Maxt-margin)
		if err != nil {
			return err
		}
		slices.Sort(metrics)
		g.readable = append(g.readable, readableTimes{times, &tenantSource{g.Tenant, metrics}})
	}
	return nil
}

// read is like readSame for the tenant.
func (g *Gaps) read(ctx context.Context, batch []*thinSeries, within span, visit func(*thinSeries, samples)) error {
	for _, r := range g.readable {
		if !intersects(r.span, within) {
			continue
		}
		times := span{Mint: max(r.Mint, within.Mint), Maxt: min(r.Maxt, within.Maxt)}
		if err := inHalves(batch, func(some []*thinSeries) error { return readSame(ctx, r, some, times, visit) }); err != nil {
			return unreadError(err)
		}
	}
	return nil
}

// A gapSeries is a series of one block.
type gapSeries struct {
	seam
	kept    samples
	leftOut int
	// before is the tenant's last sample before those in preferred.
	before sample
}

func (g *Gaps) thin(ctx context.Context, batch []*thinSeries, times span) (digest uint64, _ error) {
	within := widen(times)
	all := make(map[*thinSeries]*gapSeries, len(batch))
	var unknown []*thinSeries
	for _, s := range batch {
		known, found := g.seams[s.shown.Hash()]
		if !found {
			known = seam{previous: sample{t: noTime}, emptyFrom: math.MaxInt64}
		}
		if known.emptyFrom > within.Mint || known.next.t <= within.Maxt {
			known.emptyFrom = math.MaxInt64
			known.next = sample{t: math.MaxInt64}
			unknown = append(unknown, s)
		}
		all[s] = &gapSeries{seam: known, before: sample{t: noTime}}
	}
	err := g.read(ctx, unknown, within, func(s *thinSeries, found samples) {
		if len(s.preferred) > 0 {
			found = append(s.preferred, found...).sorted()
		}
		s.preferred = found
	})
	for i := 0; i < len(batch) && err == nil; i++ {
		err = all[batch[i]].keepLacking(batch[i], times)
	}
	if err == nil {
		err = g.findNeighbours(ctx, unknown, all, within)
	}
	for i := 0; i < len(batch) && err == nil; i++ {
		var one uint64
		one, err = g.finish(batch[i], all[batch[i]], times)
		digest += one
	}
	return digest, err
}

func (s *gapSeries) keepLacking(series *thinSeries, times span) error {
	own, err := decode(series.chunks, times)
	s.kept = own
	if len(series.preferred) > 0 {
		s.kept = series.preferred.lacking(own)
		s.leftOut = len(own) - len(s.kept)
	}
	return err
}

// lacking returns the samples of an export for whose times s has none. Where s has the export's timestamps, it comes
// from the same sender, and lacks all others. Elsewhere it may have the same scrapes at other timestamps.
func (s samples) lacking(export samples) (kept samples) {
	ours, theirs := s.withoutStale(), export.withoutStale()
	isForeign := func(i int) bool {
		if i < 0 || i >= len(ours) {
			return false
		}
		_, isShared := export.search(ours[i].t)
		return !isShared
	}
	overlaps := func(i int) bool { return isForeign(i) && export.span().InBounds(ours[i].t) }
	for _, one := range export {
		if _, taken := s.search(one.t); taken {
			continue
		}
		next, _ := ours.search(one.t)
		isEnclosed := isForeign(next-1) && isForeign(next) && ours[next].t-ours[next-1].t <= maxInterval
		hasOtherSender := isEnclosed || overlaps(next-1) || overlaps(next)
		if !hasOtherSender || !ours.covers(one.t, theirs) {
			kept = append(kept, one)
		}
	}
	return kept
}

// findNeighbours looks outside of a block's times for the tenant's samples that precede and follow the kept ones.
func (g *Gaps) findNeighbours(ctx context.Context, batch []*thinSeries, all map[*thinSeries]*gapSeries, within span) error {
	var earlier, later []*thinSeries
	for _, series := range batch {
		s, values := all[series], series.preferred.withoutStale()
		if len(s.kept) == 0 {
			continue
		}
		if len(values) == 0 || values[0].t > s.kept[0].t {
			earlier = append(earlier, series)
		}
		if len(values) == 0 {
			s.emptyFrom = within.Mint
		} else if values.span().Maxt < s.kept.span().Maxt {
			s.emptyFrom = values.span().Maxt + 1
		}
		if s.emptyFrom != math.MaxInt64 {
			later = append(later, series)
		}
	}
	for end, width := within.Mint-1, int64(firstSearchMs); end >= 0 && len(earlier) > 0; end, width = end-width, width*searchGrowth {
		earlier = slices.DeleteFunc(earlier, func(s *thinSeries) bool { return all[s].before.t != noTime || all[s].previous.t > end })
		err := g.read(ctx, earlier, span{Mint: end - width + 1, Maxt: end}, func(s *thinSeries, found samples) {
			if values := found.withoutStale(); len(values) > 0 {
				all[s].before = values[len(values)-1]
			}
		})
		if err != nil {
			return err
		}
	}
	for start, width := within.Maxt+1, int64(firstSearchMs); start <= g.EndMs && len(later) > 0; start, width = start+width, width*searchGrowth {
		later = slices.DeleteFunc(later, func(s *thinSeries) bool { return all[s].next.t != math.MaxInt64 })
		err := g.read(ctx, later, span{Mint: start, Maxt: start + width - 1}, func(s *thinSeries, found samples) {
			if values := found.withoutStale(); len(values) > 0 && values[0].t < all[s].next.t {
				all[s].next = values[0]
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// finish corrects the kept samples of a series, replaces its chunks if necessary, and returns a digest of the change.
func (g *Gaps) finish(series *thinSeries, s *gapSeries, times span) (digest uint64, err error) {
	var tenant samples
	if s.before.t != noTime {
		tenant = append(tenant, s.before)
	}
	tenant = append(tenant, series.preferred.withoutStale()...)
	series.preferred = nil
	if s.next.t != math.MaxInt64 {
		tenant = append(tenant, s.next)
	}
	var corrected uint64
	corrected, s.previous = correct(s.kept, tenant, s.previous)
	if later := tenant.within(span{Mint: s.previous.t, Maxt: times.Maxt}); len(later) > 0 {
		s.previous = later[len(later)-1]
	}
	g.seams[series.shown.Hash()] = s.seam
	g.Corrected += corrected
	g.LeftOut += uint64(s.leftOut)
	if corrected == 0 && s.leftOut == 0 {
		return 0, nil
	}
	series.chunks, err = s.kept.encode()
	sum := xxhash.New()
	_, _ = sum.Write(binary.BigEndian.AppendUint64(nil, labels.StableHash(series.stored))) // a hash returns no error
	for _, m := range series.chunks {
		_, _ = sum.Write(m.Chunk.Bytes())
	}
	return sum.Sum64(), err
}

// encode returns the chunks of float samples.
func (s samples) encode() (metas []chunks.Meta, _ error) {
	for some := range slices.Chunk(s, chunkSamples) {
		chunk := chunkenc.NewXORChunk()
		to, err := chunk.Appender()
		if err != nil {
			return nil, err
		}
		for _, one := range some {
			to.Append(0, one.t, one.float())
		}
		metas = append(metas, chunks.Meta{MinTime: some[0].t, MaxTime: some[len(some)-1].t, Chunk: chunk})
	}
	return metas, nil
}
