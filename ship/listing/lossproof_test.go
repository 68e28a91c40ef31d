package listing

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/erase"
)

// proofBed audits a tenant whose blocks have only a meta.json.
type proofBed struct {
	Audit
	t      *testing.T
	bucket objstore.Bucket
	tenant *clusterpb.Tenant
	report ship.UploadReport
}

func newProofBed(t *testing.T) *proofBed {
	b := &proofBed{t: t, bucket: objstore.NewInMemBucket(), tenant: &clusterpb.Tenant{Id: "a", Incarnation: 1}}
	b.report.AppliedMs = 10 * shiptest.Hour
	b.Audit = Audit{State: state.EmptyState(), Members: map[string]*ship.UploadReport{"n1": &b.report}, Log: slog.New(slog.DiscardHandler)}
	return b
}

func idsAt(times ...uint64) (ids []ulid.ULID) {
	for _, ms := range times {
		ids = append(ids, ulid.MustNew(ms, rand.Reader))
	}
	return ids
}

// block returns a block of some hours. It is compacted if it has several sources.
func (b *proofBed) block(from, to int64, samples uint64, sources []ulid.ULID, parents ...promtsdb.BlockDesc) catalogue.Block {
	m := promtsdb.BlockMeta{ULID: sources[0], MinTime: from * shiptest.Hour, MaxTime: to * shiptest.Hour}
	if len(sources) > 1 {
		m.ULID = ulid.Make()
	}
	m.Stats.NumSamples = samples
	m.Compaction = promtsdb.BlockMetaCompaction{Sources: sources, Parents: parents}
	text, err := json.Marshal(m)
	require.NoError(b.t, err)
	require.NoError(b.t, b.bucket.Upload(b.t.Context(), m.ULID.String()+"/"+layout.MetaName, strings.NewReader(string(text))))
	parsed, err := catalogue.ParseMeta(text, m.ULID, catalogue.Labels{})
	require.NoError(b.t, err)
	parsed.Tenant = "a"
	parsed.Owner = 1
	return parsed.Block
}

// lostSamples audits a listing of the given blocks, and returns the samples of its losses.
func (b *proofBed) lostSamples(blocks ...catalogue.Block) (samples int) {
	c := catalogue.New(catalogue.Header{ListedMs: 10 * shiptest.Hour, Instance: 1}, blocks)
	n := &Inventory{Bucket: b.bucket, listed: map[ulid.ULID]listedBlock{}, blocks: map[ulid.ULID]catalogue.Block{}}
	for _, one := range blocks {
		n.listed[one.ID] = listedBlock{hasMeta: true}
		n.blocks[one.ID] = one
	}
	a := tenantAudit{Audit: &b.Audit, inventory: n, listed: c, tenant: b.tenant, blocks: c.Blocks, metas: map[ulid.ULID]catalogue.Meta{}}
	losses, err := a.findLosses(b.t.Context(), nil)
	require.NoError(b.t, err)
	c.Losses = map[string][]catalogue.Loss{"a": losses}
	c.LeftBehind = map[string][]catalogue.LeftBehind{"a": a.leftBehind}
	c.Emptied = map[string][]catalogue.Block{"a": a.emptied}
	b.Former = c
	for _, l := range losses {
		samples += int(l.Samples)
	}
	return samples
}

func TestOnlyACompactionWithAllSourcesEndsALoss(t *testing.T) {
	for name, ids := range map[string][]ulid.ULID{
		"in order":        idsAt(1, 2, 3, 4, 5, 6),
		"interleaved":     idsAt(1, 4, 2, 5, 3, 6),
		"one millisecond": idsAt(1, 1, 1, 1, 1, 1),
	} {
		t.Run(name, func(t *testing.T) {
			b := newProofBed(t)
			first, middle, last := b.block(0, 2, 240, ids[:2]), b.block(2, 4, 240, ids[2:4]), b.block(4, 6, 240, ids[4:])
			require.Zero(t, b.lostSamples(first, middle, last))
			before := b.Former
			require.Zero(t, b.lostSamples(b.block(0, 7, 730, slices.Concat(ids, idsAt(9)))), "no listing has seen a Compactor's marks")

			b.Former = before
			require.Equal(t, 240, b.lostSamples(first, last))
			parents := []promtsdb.BlockDesc{{ULID: first.ID}, {ULID: last.ID}}
			require.Equal(t, 240, b.lostSamples(b.block(0, 6, 480, slices.Concat(ids[:2], ids[4:]), parents...)))
			require.Zero(t, b.lostSamples(b.block(0, 6, 720, ids)))
		})
	}
}

func TestASecondUploadEndsALossOnlyWithAllSamples(t *testing.T) {
	for name, c := range map[string]struct {
		uploaded, fingerprint, erased, filtered uint64
		gap                                     bool
		lost                                    int
	}{
		"the same samples":            {uploaded: 240, fingerprint: 7, gap: true},
		"as many other samples":       {uploaded: 240, fingerprint: 8, lost: 240},
		"an unrelated deletion":       {uploaded: 230, filtered: 5, lost: 240},
		"a smaller deletion":          {uploaded: 230, erased: 9, filtered: 5, lost: 240},
		"a deletion of the rest":      {uploaded: 230, erased: 10, filtered: 5},
		"a deletion after the upload": {uploaded: 230, erased: 10, lost: 240},
		"late samples":                {uploaded: 250},
		"late samples and a gap":      {uploaded: 250, gap: true, lost: 240},
	} {
		t.Run(name, func(t *testing.T) {
			b := newProofBed(t)
			b.tenant.Deletions = &clusterpb.SeriesDeletions{Records: []*clusterpb.SeriesDeletion{{Id: 4, Final: 5, EndMs: 9 * shiptest.Hour}}}
			lost := b.block(0, 2, 240, idsAt(1))
			lost.Fingerprint = 7
			b.lostSamples(lost)
			again := b.block(0, 2, c.uploaded, idsAt(uint64(10*shiptest.Hour)))
			again.Content = catalogue.Content{Again: true, Fingerprint: c.fingerprint, Filtered: c.filtered}
			b.report.Erased = map[ulid.ULID][]erase.Count{lost.ID: {{Final: 5, Samples: c.erased}}}
			if c.gap {
				b.LostOnNodes = []*clusterpb.AcceptedLoss{{EndMs: shiptest.Hour}}
			}
			require.Equal(t, c.lost, b.lostSamples(again))
			b.LostOnNodes = nil
			require.Equal(t, c.lost, b.lostSamples(again), "after the gap has expired")
		})
	}
}

func TestALossOfRelease070StaysUntilItIsDisproved(t *testing.T) {
	const header = `{"version":1,"listed_ms":9,"losses":{"a":[{"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","tenant":"a",
		"stream":"14695981039346656037","min_time":0,"max_time":7200000,"bytes":900,"uploaded_ms":2,"sources":3,"first_ms":1,"last_ms":1,
		"owner":1,"compacted":true,"author":1,"samples":240,"files":2,"digest":"%d","noticed_ms":8,"final_ms":9}]}}`
	b, ids := newProofBed(t), idsAt(1, 1)
	byCopy := func(samples uint64) catalogue.Block {
		out := b.block(0, 2, samples, ids)
		out.Sources = 4
		out.Author = 2
		return out
	}
	for name, c := range map[string]struct {
		listed catalogue.Block
		lost   int
	}{
		"other sources":          {b.block(0, 4, 480, idsAt(1, 1, 1, 1)), 240},
		"its sources":            {b.block(0, 4, 480, slices.Concat(ids, idsAt(2))), 0},
		"fewer samples":          {b.block(0, 2, 230, idsAt(9)), 240},
		"more samples":           {b.block(0, 2, 250, idsAt(9)), 240},
		"its samples":            {b.block(0, 2, 240, idsAt(9)), 0},
		"a copy's erasure":       {byCopy(230), 240},
		"a copy's plain rewrite": {byCopy(240), 0},
	} {
		var h catalogue.Header
		require.NoError(t, json.Unmarshal(fmt.Appendf(nil, header, catalogue.DigestOf(ids)), &h))
		b.Former = catalogue.New(h, nil)
		require.Equal(t, 240, b.lostSamples())
		require.Equal(t, c.lost, b.lostSamples(c.listed), name)
	}
}

func TestLocalBlocksEndALossOnlyIfAllAreUploadedWhole(t *testing.T) {
	local := []string{"first", "second", "late"}
	whole := func(i int) catalogue.Input { return catalogue.InputOf(local[i], true) }
	for name, c := range map[string]struct {
		inputs []catalogue.Input
		marked bool
		author int64
		lost   int
	}{
		"with a late block": {inputs: []catalogue.Input{whole(0), whole(1), whole(2)}},
		"another block":     {inputs: []catalogue.Input{whole(0), whole(2)}, lost: 240},
		"a part":            {inputs: []catalogue.Input{whole(0), catalogue.InputOf(local[1], false)}, lost: 240},
		"marked":            {inputs: []catalogue.Input{whole(0), whole(1)}, marked: true, lost: 240},
		"erased by a copy":  {inputs: []catalogue.Input{whole(0), whole(1)}, author: 2, lost: 240},
	} {
		t.Run(name, func(t *testing.T) {
			b := newProofBed(t)
			lost, other := b.block(0, 2, 240, idsAt(4)), b.block(0, 8, 900, idsAt(5, 6))
			lost.Inputs = catalogue.JoinInputs([]catalogue.Input{whole(0), whole(1)})
			other.Inputs = catalogue.JoinInputs(c.inputs)
			other.Marked = c.marked
			other.Author = c.author
			require.Zero(t, b.lostSamples(lost))
			require.Equal(t, c.lost, b.lostSamples(other))
		})
	}
	require.Empty(t, catalogue.JoinInputs([]catalogue.Input{whole(0)}, nil), "a block of release 0.7.0 has unknown inputs")
}

func TestAnErasureByACopyEndsALossOnlyForTheSameFinalDeletion(t *testing.T) {
	b := newProofBed(t)
	ids := idsAt(1, 2)
	erased := b.block(0, 2, 200, ids)
	erased.Author = 2
	erased.ErasedBy = []uint64{layout.Deletion{Selectors: [][]layout.Matcher{}, EndMs: shiptest.Hour}.HashIn(nil)}
	lostWith := func(d *clusterpb.SeriesDeletion) int {
		b.tenant.Deletions = &clusterpb.SeriesDeletions{Records: []*clusterpb.SeriesDeletion{d}}
		return b.lostSamples(erased)
	}
	require.Zero(t, b.lostSamples(b.block(0, 2, 240, ids[:1])))
	require.Equal(t, 240, lostWith(&clusterpb.SeriesDeletion{EndMs: 1, Final: 1}))
	require.Equal(t, 240, lostWith(&clusterpb.SeriesDeletion{EndMs: shiptest.Hour}))
	require.Zero(t, lostWith(&clusterpb.SeriesDeletion{EndMs: shiptest.Hour, Final: 1}))
}
