package load

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Request is one request to send.
type Request struct {
	Template *Template
	// Round says which values it carries, At the time of its samples in Unix
	// milliseconds.
	Round int
	At    int64
}

// Rounds yields all requests of the rounds from..to. A round has one sample of each
// series, at the time that at returns.
func (l *Load) Rounds(from, to int, at func(round int) int64) iter.Seq[Request] {
	return func(yield func(Request) bool) {
		for r := from; r < to; r++ {
			when := at(r)
			for _, t := range l.Templates {
				if !yield(Request{t, r, when}) {
					return
				}
			}
		}
	}
}

// Mixed yields one sample of each series, in random order. A receiver that creates series
// in this order has them scattered in memory, as after months of changing targets.
func (l *Load) Mixed(at int64) (iter.Seq[Request], error) {
	c := l.config
	random := rand.New(rand.NewPCG(1, uint64(c.Series)))
	var all []Request
	for _, tenant := range c.Tenants {
		for part := range slices.Chunk(random.Perm(c.Series/len(c.Tenants)), c.PerRequest) {
			t, err := NewTemplate(tenant, slices.Values(part), c.Labels)
			if err != nil {
				return nil, err
			}
			all = append(all, Request{t, 0, at})
		}
	}
	return slices.Values(all), nil
}

// Staggered is Rounds with templates that start one after the other, so that the receiver
// does not finish the chunks of all series at once.
func (l *Load) Staggered(from, to int, at func(round int) int64) iter.Seq[Request] {
	return func(yield func(Request) bool) {
		for r := from; r < to; r++ {
			when, begun := at(r), (r-from+1)*len(l.Templates)/(to-from)
			for _, t := range l.Templates[:begun] {
				if !yield(Request{t, r, when}) {
					return
				}
			}
		}
	}
}

// Closed sends the requests as fast as they are answered.
func (l *Load) Closed(ctx context.Context, requests iter.Seq[Request]) {
	jobs := make(chan Request)
	var wg sync.WaitGroup
	for range l.config.InFlight {
		wg.Go(func() {
			var s scratch
			for r := range jobs {
				l.send(ctx, r, time.Now(), &s)
			}
		})
	}
	for r := range requests {
		if ctx.Err() != nil {
			break
		}
		jobs <- r
	}
	close(jobs)
	wg.Wait()
}

// Open sends rate samples a second until stop is called; 0: as many as are answered. A sample
// has the time at which its request is due, or one before it (Config.Late). round is the first
// round. The time that a write takes counts from then, too, so that a stall counts for all
// requests that it delays.
//
// Each template has its own sender, which waits for the answer before it sends the next
// request. So the samples of a series stay in order, as in a shard of Prometheus' queue.
//
// stop waits for all requests that are due by now, and returns the round after the last. It may
// be called again.
func (l *Load) Open(ctx context.Context, rate float64, round int) (stop func() (next int)) {
	var every time.Duration // a round sends every template once
	if rate > 0 {
		samples := 0
		for _, t := range l.Templates {
			samples += t.Samples()
		}
		every = time.Duration(float64(samples) / rate * float64(time.Second))
	}
	var end time.Time // is set when ended is closed
	ended := make(chan struct{})
	next := make([]int, len(l.Templates))
	start := time.Now().Add(50 * time.Millisecond)
	var work sync.WaitGroup
	for i, t := range l.Templates {
		first := start.Add(every * time.Duration(i) / time.Duration(len(l.Templates)))
		next[i] = round
		work.Go(func() {
			var s scratch
			for n := 0; ; n++ {
				due := first.Add(time.Duration(n) * every)
				if every == 0 {
					due = time.Now()
				}
				select {
				case <-time.After(time.Until(due)):
				case <-ctx.Done():
					return
				case <-ended:
				}
				select {
				case <-ended:
					if due.After(end) {
						return
					}
				default:
				}
				// Late requests are spread evenly over time, and are those of other templates in each round.
				at := l.config.timeOf(due, n*(len(l.Templates)+1)+i)
				if every == 0 {
					at = l.Now(0)
				}
				l.send(ctx, Request{t, round + n, at}, due, &s)
				next[i]++
			}
		})
	}
	return sync.OnceValue(func() int {
		end = time.Now()
		close(ended)
		work.Wait()
		return slices.Max(next)
	})
}

// LateBits of a time tell by which delay of Config.Late samples are late, so that no series gets
// two samples for one time. They are 0 if the samples are not late.
const LateBits = 7

// timeOf is the time of the samples in the n-th request, which is due then.
func (c *Config) timeOf(due time.Time, n int) int64 {
	if len(c.Late) == 0 || c.LateEvery == 0 || n%c.LateEvery != 0 {
		return due.UnixMilli() &^ LateBits
	}
	which := n / c.LateEvery % len(c.Late)
	return due.Add(-c.Late[which]).UnixMilli()&^LateBits | int64(which+1)
}
