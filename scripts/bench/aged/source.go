package aged

import (
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
)

// Times in this package are in milliseconds.
const (
	second     int64 = 1000
	minute           = 60 * second
	hour             = 60 * minute
	day              = 24 * hour
	blockRange       = 2 * hour

	hosts          = 4
	scrapeInterval = 15 * second
	scrapeGap      = scrapeInterval / hosts // between the scrapes of two hosts
	firstScrape    = 250                    // after the start of a dataset
)

// Dataset describes the samples that the systems have at their start. Equal datasets have equal samples.
type Dataset struct {
	Name string
	// End is the end of the last block, in Unix milliseconds.
	End int64

	start     int64
	localFrom int64 // older samples are only in the bucket
	denseFrom int64 // from this time on, every series has every sample
	// mergedUntil is the end of the local blocks that are written as whole days, so that the nodes need not merge them.
	mergedUntil int64
	list        func() []*series // nil for the node exporters
}

// Quarter returns the 90 days that are queried. As in Prometheus, one to three hours are left for the head.
func Quarter(now time.Time) Dataset {
	end := floor(now.UnixMilli()-hour, blockRange)
	return Dataset{Name: "quarter", End: end, start: end - 90*day, localFrom: end - 15*day, denseFrom: end}
}

// DenseDays returns two days with all samples of all series, which are old enough to be merged.
func DenseDays(now time.Time) Dataset {
	start := floor(now.UnixMilli(), day) - 4*day
	return Dataset{Name: "dense", End: start + 2*day, start: start, localFrom: start, denseFrom: start}
}

func floor(t, width int64) int64 { return t - t%width }

// Samples returns the number of samples in the dataset.
func (d Dataset) Samples() int64 { return d.source().skip(d.End) }

// source generates the samples of all series. They are sorted by their labels if the dataset has blocks.
type source []*series

func (d Dataset) source() source {
	list := d.list
	if list == nil {
		list = nodeExporters
	}
	all := list()
	for _, s := range all {
		s.random.Seed(labels.StableHash(s.labels), 0)
		s.units = s.level
		s.next = d.start + s.offset + firstScrape
		s.denseFrom = d.denseFrom
	}
	if d.start < d.End {
		slices.SortFunc(all, func(a, b *series) int { return labels.Compare(a.labels, b.labels) })
	}
	return all
}

// skip discards the samples before end, and returns their number.
func (src source) skip(end int64) (samples int64) {
	for _, s := range src {
		for range s.until(end) {
			samples++
		}
	}
	return samples
}

// schedule describes the timestamps of a series.
type schedule struct {
	offset      int64 // of the first sample; a multiple of scrapeGap
	interval    int64
	oldInterval int64 // before Dataset.denseFrom
}

type series struct {
	shape
	schedule
	labels    labels.Labels
	noisy     *noisyCounter // replaces the shape if not nil
	denseFrom int64

	random rand.PCG
	units  int64 // current value
	next   int64 // scheduled time of the next sample
}

// until consumes the samples before end, which must be a multiple of scrapeGap.
func (s *series) until(end int64) iter.Seq2[int64, float64] {
	return func(yield func(int64, float64) bool) {
		for s.next < end {
			scheduled := s.next
			if s.next >= s.denseFrom {
				s.next += s.interval
			} else {
				s.next += s.oldInterval
			}
			if delay, value, ok := s.scrape(scheduled); ok && !yield(scheduled+delay, value) {
				return
			}
		}
	}
}

// scrape returns the delay and the value of the next sample, or false if the scrape has no sample.
func (s *series) scrape(scheduled int64) (delay int64, value float64, ok bool) {
	if s.noisy != nil {
		return s.noisy.scrape(&s.random)
	}
	return delayOf(scheduled), s.nextValue(), true
}

// delayOf returns the delay of a scrape. Two percent are a few milliseconds late, which affects compression.
func delayOf(scheduled int64) int64 {
	draw := rand.NewPCG(uint64(scheduled), 0).Uint64() % 400
	if draw >= 8 {
		return 0
	}
	return 3 + int64(draw)
}

func (s *series) nextValue() float64 {
	if s.resetEvery > 0 && s.random.Uint64()%s.resetEvery == 0 {
		s.units = 0
	}
	if draw := s.random.Uint64(); draw%100 < s.percent {
		fraction := int64(draw >> 32) // of 1<<32
		if s.isCounter {
			s.units += s.change/2 + ((s.change+1)*fraction)>>32
		} else {
			noise := ((4*s.change+1)*fraction)>>32 - 2*s.change
			s.units = max(0, s.units+(s.level-s.units)/10+noise)
		}
	}
	if s.most > 0 {
		s.units = min(s.units, s.most)
	}
	return float64(s.units) * s.multiple / s.divisor
}
