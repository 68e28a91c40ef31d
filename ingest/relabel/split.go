package relabel

import (
	"bytes"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/model/value"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/wire"
)

// maxTenants is the maximum number of tenants that one request may be split into.
const maxTenants = 1000

// Split is a request whose series are relabelled, or assigned to several tenants by a label. This
// takes a second pass over the series, which other requests do not need.
type Split struct {
	// Parts has one entry per tenant. The first entry is for the tenant that sent the request.
	Parts []*Part

	batch   *wire.Batch
	options Options
	partOf  []uint32 // for each series, the index of its tenant in Parts
	places  []place  // position of each series' samples in its tenant's relabelled batch
}

// Part holds the series of a request that belong to one tenant.
type Part struct {
	Tenant string
	// Err, if not nil, is the reason why none of this tenant's series can be written.
	Err error
	// Bytes is the size of this tenant's encoded series before relabelling.
	Bytes int
	// Batch receives this tenant's relabelled series. If there are series to write, the caller sets
	// it before calling Split.Apply.
	Batch *wire.Batch
	// Markers, if the caller sets it too, receives a stale marker for the former labels of each series whose labels
	// differ from those. Successors has the hash of the new labels for each marker.
	Markers    *wire.Batch
	Successors []uint64
	Dropped    account.Dropped
	Result     *account.Result // result of writing this tenant's series; nil if they were not written

	samples   int // number of samples and exemplars
	exemplars int
	items     int    // number of samples and exemplars that Apply has put into Batch
	first     uint32 // index of this tenant's first series in the request
}

// place is the position of a series' samples in its tenant's relabelled batch.
type place struct {
	first, samples uint32
	dropped        bool // whether a rule dropped the series
}

// Options describes the labels of a request.
type Options struct {
	// SplitLabel names the tenant of a series, unless it is "". Apply removes the label unless KeepsLabel is true.
	SplitLabel string
	KeepsLabel bool
	// Extra replaces the labels of the same names in every series, before the split.
	Extra labels.Labels
	// Bound replaces the labels of the same names after the rules, which may derive them from labels of the sender.
	Bound labels.Labels
	// Added returns the names that the former labels of a sample's series lack, like the values in Extra. It may be nil.
	Added func(sample int) []string
}

// removed returns the label that Apply removes, or "".
func (o Options) removed() string {
	if o.KeepsLabel {
		return ""
	}
	return o.SplitLabel
}

// rebind returns the labels of a relabelled series with the bound labels.
func (o Options) rebind(ls labels.Labels) labels.Labels {
	isBound := true
	o.Bound.Range(func(l labels.Label) { isBound = isBound && ls.Get(l.Name) == l.Value })
	if isBound {
		return ls
	}
	return Override(ls, o.Bound)
}

// Override returns the union of two label sets, with the second set's values for common names.
func Override(ls, with labels.Labels) labels.Labels {
	if with.IsEmpty() {
		return ls
	}
	build := labels.NewBuilder(ls)
	with.Range(func(l labels.Label) { build.Set(l.Name, l.Value) })
	return build.Labels()
}

// New splits the series of a batch by tenant. Series without the split label belong to the tenant that sent the
// request, given as the home argument.
func New(b *wire.Batch, home string, o Options) (*Split, error) {
	s := &Split{Parts: []*Part{{Tenant: home}}, batch: b, options: o, partOf: make([]uint32, len(b.Series))}
	var forAll []byte
	if tenant := o.Extra.Get(o.SplitLabel); tenant != "" {
		forAll = []byte(tenant)
	}
	known := map[string]uint32{home: 0}
	var previous []byte
	for n, series := range b.Series {
		name := forAll
		if name == nil && o.SplitLabel != "" {
			name = b.Label(series, o.SplitLabel)
		}
		k, ok := uint32(0), name == nil
		if !ok && bytes.Equal(name, previous) && n > 0 {
			k, ok = s.partOf[n-1], true
		} else if !ok {
			k, ok = known[string(name)]
		}
		previous = name
		if !ok {
			if len(s.Parts) == maxTenants {
				return nil, &wire.TooLarge{What: "tenants in a request", Limit: maxTenants}
			}
			k = uint32(len(s.Parts))
			known[string(name)] = k
			s.Parts = append(s.Parts, &Part{Tenant: string(name)})
		}
		p := s.Parts[k]
		if p.samples == 0 {
			p.first = uint32(n)
		}
		p.samples += int(series.Samples)
		if b.Kind(series) == wire.Exemplars {
			p.exemplars += int(series.Samples)
		}
		p.Bytes += int(series.End - series.Start)
		s.partOf[n] = k
	}
	return s, nil
}

// Apply relabels the series and copies them into their tenants' batches. The callback returns the
// limits and rules of the tenant with the given index in Parts. If a tenant's series exceed a
// per-request limit, they are all refused.
func (s *Split) Apply(of func(part int) (wire.Limits, []*relabel.Config)) {
	copies, rules := make([]*wire.Layout, len(s.Parts)), make([][]*relabel.Config, len(s.Parts))
	markers := make([]*wire.Layout, len(s.Parts))
	for k, p := range s.Parts {
		if p.Batch != nil {
			var lim wire.Limits
			lim, rules[k] = of(k)
			copies[k] = wire.NewLayout(lim, p.Batch)
		}
		if p.Markers != nil {
			lim, _ := of(k)
			markers[k] = wire.NewLayout(lim, p.Markers)
		}
	}
	var scratch labels.ScratchBuilder
	var original labels.Labels
	build := labels.NewBuilder(labels.EmptyLabels())
	removed := s.options.removed()
	extra := s.options.Extra
	if !extra.IsEmpty() {
		extra = labels.NewBuilder(extra).Del(removed).Labels()
	}
	s.places = make([]place, len(s.batch.Series))
	for n, series := range s.batch.Series {
		k := s.partOf[n]
		p := s.Parts[k]
		if p.Err != nil {
			continue
		}
		s.batch.OverwriteLabels(series, removed, &scratch, &original)
		build.Reset(original)
		extra.Range(func(l labels.Label) { build.Set(l.Name, l.Value) })
		ls, _, err := applyRules(build, int(series.End-series.Start)+int(extra.ByteSize()), wire.MaxLabelBytes, rules[k])
		if err != nil {
			p.Err = copies[k].RefuseCopy(s.batch, series, wire.RelabelTooLong)
			continue
		}
		if ls.IsEmpty() { // Prometheus also drops a series without labels
			p.Dropped.Count(s.batch.Kind(series), int(series.Samples))
			s.places[n].dropped = true
			continue
		}
		first := p.Batch.Items()
		p.Err = copies[k].Copy(s.batch, series, s.options.rebind(ls))
		p.items = p.Batch.Items()
		s.places[n] = place{first: uint32(first), samples: uint32(p.items - first)}
		if p.Err == nil && markers[k] != nil && p.items > first {
			build.Reset(original)
			if s.options.Added != nil {
				build.Del(s.options.Added(int(series.First))...)
			}
			p.Err = p.addMarker(markers[k], build, ls, rules[k])
		}
	}
}

// addMarker ends the former series of the last series in Batch, which has the labels ls. former holds the former
// labels before relabelling.
func (p *Part) addMarker(markers *wire.Layout, former *labels.Builder, ls labels.Labels, rules []*relabel.Config) error {
	last := p.Batch.Series[len(p.Batch.Series)-1]
	was, _, _ := applyRules(former, wire.MaxLabelBytes, wire.MaxLabelBytes, rules) // after an error, there are no labels
	if was.IsEmpty() || labels.Equal(was, ls) || p.Batch.Kind(last) == wire.Exemplars {
		return nil
	}
	err := markers.Float(was, 0, p.Batch.FirstTime(last), math.Float64frombits(value.StaleNaN))
	if len(p.Markers.Series) > len(p.Successors) {
		p.Successors = append(p.Successors, last.Hash)
	}
	return err
}

// EachMetric calls f with the index in Parts and the original metric name of the series that were neither dropped nor
// refused. It skips consecutive repetitions. The name points into the batch.
func (s *Split) EachMetric(f func(part int, name []byte)) {
	var previous []byte
	var previousPart uint32
	refused := s.refusedSamples()
	for n, series := range s.batch.Series {
		at := s.places[n]
		if at.samples == 0 {
			continue
		}
		if refused != nil && refused[s.partOf[n]] != nil {
			isAccepted := slices.Contains(refused[s.partOf[n]][at.first:at.first+at.samples], false)
			if !isAccepted || s.batch.Kind(series) == wire.Exemplars {
				continue
			}
		}
		name := s.batch.Label(series, model.MetricNameLabel)
		if s.partOf[n] != previousPart || !bytes.Equal(name, previous) {
			previous = name
			previousPart = s.partOf[n]
			f(int(previousPart), name)
		}
	}
}

// refusedSamples returns, by part and place, whether the replicas refused a sample. It returns nil if no part has
// refusals.
func (s *Split) refusedSamples() (refused [][]bool) {
	for k, p := range s.Parts {
		r := p.Result
		if r == nil || r.Refused == 0 {
			continue
		}
		if refused == nil {
			refused = make([][]bool, len(s.Parts))
		}
		refused[k] = make([]bool, p.items)
		r.EachRefused(func(sample int) { refused[k][sample] = true })
	}
	return refused
}

// Unwritten returns the number of samples that are lost if one tenant's whole part of the request
// is refused, and the part's first series. It counts exemplars only if the part has no samples.
func (s *Split) Unwritten(p *Part) (samples int, first string) {
	if samples = p.samples - p.exemplars - p.Dropped.Samples(); p.samples == p.exemplars {
		samples = p.exemplars - p.Dropped.Exemplars
	}
	if samples > 0 {
		first = s.batch.Text(s.batch.Series[p.first])
	}
	return samples, first
}

// EachRefused calls f with the index of each permanently refused sample of the request. If
// validation refused some samples of a series, all of its samples are reported. That is exact for
// OTLP, the only caller, where each series has one sample.
func (s *Split) EachRefused(f func(sample int)) {
	refused := make([]map[int]bool, len(s.Parts))
	for k, p := range s.Parts {
		refused[k] = map[int]bool{}
		if p.Result != nil {
			p.Result.EachRefused(func(sample int) { refused[k][sample] = true })
		}
	}
	for n, series := range s.batch.Series {
		k, at := s.partOf[n], s.places[n]
		if at.dropped {
			continue
		}
		all := s.Parts[k].Err != nil || at.samples < series.Samples
		for i := range series.Samples {
			if all || refused[k][int(at.first+i)] {
				f(int(series.First + i))
			}
		}
	}
}
