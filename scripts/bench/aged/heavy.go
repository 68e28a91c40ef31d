package aged

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
)

const (
	// HeavyInterval is the scrape interval of the heavy queries' series.
	HeavyInterval = 30 * time.Second
	// BucketsRange is the time that the samples of Buckets cover. Prometheus keeps that much in its head.
	BucketsRange = 175 * time.Minute
	// BucketSeries is the number of series in Buckets.
	BucketSeries = 20_000

	headBreaks  = 5000   // mean number of samples between two resets, and between two gaps
	blockBreaks = 20_000 // the same in the 15 days
)

// CPUDays returns the 15 days of 300 counters that precede Buckets, in blocks of a day.
func CPUDays(end time.Time) Dataset {
	last := floor(end.Add(-BucketsRange).UnixMilli(), blockRange)
	d := Dataset{Name: "heavy", End: last, start: last - 15*day, localFrom: last - 15*day, mergedUntil: last}
	d.list = func() (all []*series) {
		for i := range 300 {
			all = append(all, podSeries(i/60, HeavyInterval, newNoisyCounter(i, blockBreaks),
				"__name__", "cpu_seconds_total", "cpu", strconv.Itoa(i/6%10), "mode", "mode"+strconv.Itoa(i%6)))
		}
		return all
	}
	return d
}

// Buckets returns a Sender of the histograms of ten handlers in 200 pods, which starts BucketsRange before end.
func Buckets(end time.Time, post Post) *Sender {
	bounds := []string{"0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "5", "+Inf"}
	return headSender(end.Add(-BucketsRange), BucketSeries, 220, post, func(i int) *series {
		histogram, bucket := i/len(bounds), i%len(bounds)
		c := newNoisyCounter(histogram+histogram/20, headBreaks)
		c.maxStep = c.maxStep * (bucket + 1) / len(bounds)
		return podSeries(histogram/10, HeavyInterval, c, "__name__", "request_seconds_bucket", "handler", "/h"+strconv.Itoa(histogram%10), "le", bounds[bucket])
	})
}

// Calls returns a Sender of n counters, 100 for each pod. A request has perRequest series.
func Calls(start time.Time, interval time.Duration, n, perRequest int, post Post) *Sender {
	return headSender(start, n, perRequest, post, func(i int) *series {
		pod := i / 100
		return podSeries(pod, interval, newNoisyCounter(i+pod, headBreaks), "__name__", "calls_total", "method", "m"+strconv.Itoa(i%100))
	})
}

func headSender(start time.Time, n, perRequest int, post Post, newSeries func(i int) *series) *Sender {
	d := Dataset{start: start.UnixMilli(), End: start.UnixMilli(), list: func() []*series {
		all := make([]*series, n)
		for i := range all {
			all[i] = newSeries(i)
		}
		return all
	}}
	s := d.NewSender(post)
	s.seriesPerRequest = perRequest
	return s
}

// podSeries adds a pod's target labels to the pairs. The pods' scrapes are spread over the interval, and a late
// scrape stays within it.
func podSeries(pod int, interval time.Duration, c *noisyCounter, pairs ...string) *series {
	set := labels.FromStrings(append(pairs, "container", "app", "namespace", "prod", "job", "job"+strconv.Itoa(pod%20),
		"instance", fmt.Sprintf("10.0.%d.%d:8080", pod/250, pod%250), "pod", fmt.Sprintf("app-7d9f8b6c5d-%05d", pod))...)
	every := interval.Milliseconds()
	offset := 1 + int64(rand.NewPCG(uint64(pod), 0).Uint64()%uint64(every-20))
	return &series{labels: set, noisy: c, schedule: schedule{offset: offset - firstScrape, interval: every, oldInterval: every}}
}

// noisyCounter grows by uniformly distributed steps. It has resets, and gaps that begin with a stale marker.
type noisyCounter struct {
	unit       float64
	maxFirst   int // highest first value
	maxStep    int // in units
	breakEvery int // mean number of samples between two resets, and between two gaps

	random  *rand.Rand
	total   float64
	missing int  // remaining scrapes of a gap
	isStale bool // whether the newest sample is a stale marker
}

// newNoisyCounter returns one of 20 kinds of counters. A fifth are constant, and a quarter have fractions.
func newNoisyCounter(kind, breakEvery int) *noisyCounter {
	c := &noisyCounter{unit: 1, maxStep: [...]int{0, 3, 40, 400, 4000}[kind/4%5], breakEvery: breakEvery}
	c.maxFirst = 1000 * c.maxStep
	if kind%4 == 3 {
		c.unit = 0.37
	}
	return c
}

// scrape returns the next sample's delay and value, or false during a gap. Two percent of the samples are late.
func (c *noisyCounter) scrape(source rand.Source) (delay int64, _ float64, _ bool) {
	if c.random == nil {
		c.random = rand.New(source)
		c.total = float64(c.random.IntN(c.maxFirst + 1))
	}
	c.total += c.unit * float64(c.random.IntN(c.maxStep+1))
	if c.missing > 0 {
		c.missing--
		return 0, 0, false
	}
	if c.random.IntN(50) == 0 {
		delay = 3 + c.random.Int64N(8)
	}
	draw := c.random.IntN(c.breakEvery)
	if draw < 2 {
		c.total = 0
	}
	c.isStale = draw == 0
	if c.isStale {
		c.missing = c.random.IntN(39)
		return delay, math.Float64frombits(value.StaleNaN), true
	}
	return delay, c.total, true
}

// Active returns the number of series whose newest sample is not a stale marker.
func (s *Sender) Active() (n int64) {
	for _, one := range s.source {
		if one.noisy == nil || !one.noisy.isStale {
			n++
		}
	}
	return n
}
