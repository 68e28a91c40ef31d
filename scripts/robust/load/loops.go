package load

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Request describes a write request to build from a template.
type Request struct {
	Template *Template
	// Round is the sequence number of the simulated scrape, from which the sample values are
	// derived. At is the samples' timestamp in Unix milliseconds.
	Round int
	At    int64
}

// Rounds yields the requests for the rounds numbered [from, to). A round is a simulated scrape with
// one sample per series, and the callback returns its timestamp.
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

// Mixed yields one sample of each series, in random order. A receiver that creates series in this
// order has them scattered in memory, as after months of series churn.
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

// Staggered is like Rounds, but each group of series gets its first sample in a different round, so
// that the receiver does not cut the chunks of all series at once.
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

// Closed sends the requests in a closed loop: each worker sends its next request as soon as the
// previous one completes.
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

// Open sends rate samples per second, starting with the given round, until stop is called. A rate
// of 0 sends as fast as the receivers respond. A sample's timestamp is the time at which its
// request is due, or earlier (see Config.Late). Latency is also measured from the due time, so that
// a stall counts against every request that it delays.
//
// Each template has its own sender, which waits for the response before it sends the next request.
// The samples of a series therefore stay in order, as in a shard of Prometheus' queue.
//
// stop waits for all requests that are already due, and returns the next unused round. It may be
// called more than once.
func (l *Load) Open(ctx context.Context, rate float64, round int) (stop func() (next int)) {
	var every time.Duration // time in which every series gets one sample
	if rate > 0 {
		samples := 0
		for _, t := range l.Templates {
			samples += t.Samples()
		}
		every = time.Duration(float64(samples) / rate * float64(time.Second))
	}
	var end time.Time // stop time; valid after the ended channel is closed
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
				// Spread the requests with backdated samples evenly over time, and backdate
				// different series in each round.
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

// LateBits masks the low bits of a generated timestamp. They encode which delay from Config.Late
// the sample was backdated by, so that no series gets two samples with the same timestamp. The bits
// are 0 for samples that are not backdated.
const LateBits = 7

// timeOf returns the sample timestamp for the n-th request, given its due time.
func (c *Config) timeOf(due time.Time, n int) int64 {
	if len(c.Late) == 0 || c.LateEvery == 0 || n%c.LateEvery != 0 {
		return due.UnixMilli() &^ LateBits
	}
	which := n / c.LateEvery % len(c.Late)
	return due.Add(-c.Late[which]).UnixMilli()&^LateBits | int64(which+1)
}
