package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

const (
	// browserConnections is the number of requests that a browser sends at once.
	browserConnections = 6
	// burstTail is the time after the last response that still counts, for work such as the third replica's.
	burstTail = 5 * time.Millisecond
	// maxDifferences limits the differing responses that are printed.
	maxDifferences = 10
)

// cpuMillis returns the CPU time that the processes have used so far. Unlike usage, it is exact. It needs Linux.
func (s *server) cpuMillis() (sum float64, _ error) {
	for _, pid := range s.pids {
		var used unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil { // the clock ID that clock_getcpuclockid(3) returns
			return 0, fmt.Errorf("read the CPU clock of %s: %w", s.name, err)
		}
		sum += float64(used.Nano()) / 1e6
	}
	return sum, nil
}

// cpuDuring returns the milliseconds of CPU time that each server uses during some work, and the work's duration.
func cpuDuring(servers []*server, work func() error) (millis []float64, took time.Duration, err error) {
	millis = make([]float64, len(servers))
	for i, s := range servers {
		if millis[i], err = s.cpuMillis(); err != nil {
			return nil, 0, err
		}
	}
	began := time.Now()
	if err := work(); err != nil {
		return nil, 0, err
	}
	took = time.Since(began)
	for i, s := range servers {
		after, err := s.cpuMillis()
		if err != nil {
			return nil, 0, err
		}
		millis[i] = after - millis[i]
	}
	return millis, took, nil
}

// millicores returns each system's mean CPU use during the next period.
func (r *agedRun) millicores(ctx context.Context, period time.Duration) ([]float64, error) {
	rates, took, err := cpuDuring(r.systems, func() error { return fleet.Rest(ctx, period) })
	for i := range rates {
		rates[i] /= took.Seconds()
	}
	return rates, err
}

// measureBackground takes the median of periods with one write each, so that a job that runs once is not
// subtracted from every burst.
func (r *agedRun) measureBackground(ctx context.Context, label string) error {
	var periods [][]float64
	for range 5 {
		rates, err := r.millicores(ctx, aged.WriteInterval)
		if err != nil {
			return err
		}
		periods = append(periods, rates)
	}
	r.background = nil
	for i := range r.systems {
		r.background = append(r.background, aged.Median(periods, func(rates []float64) float64 { return rates[i] }))
	}
	r.report.AddFigure("background ("+label+"), millicores", "%.1f", r.background)
	return nil
}

// measureBurst sends a burst to each system, and compares the responses. The turn selects the first system.
func (r *agedRun) measureBurst(ctx context.Context, b aged.Burst, turn int) error {
	if b.AfterWrite {
		if err := r.sender.AwaitWrite(ctx); err != nil {
			return err
		}
	}
	paths := b.Paths(r.sender.Present())
	costs := make([]float64, len(r.systems))
	bodies := make([][][]byte, len(r.systems))
	for k := range r.systems {
		i := (turn + k) % len(r.systems)
		millis, took, err := cpuDuring(r.systems[i:i+1], func() (err error) {
			if bodies[i], err = r.systems[i].getAll(ctx, paths); err != nil {
				return err
			}
			return fleet.Rest(ctx, burstTail)
		})
		if err != nil {
			return err
		}
		costs[i] = millis[0] - r.background[i]*took.Seconds()
	}
	if b.Row.Name != "" {
		r.report.AddBurst(b.Row, costs)
	}
	for other := 1; other < r.alike; other++ {
		for i, path := range paths {
			r.noteComparison(r.systems[other], path, aged.Compare(bodies[0][i], bodies[other][i], r.tolerance))
		}
	}
	return nil
}

// noteComparison counts a comparison with another system's response, and prints the first differences.
func (r *agedRun) noteComparison(other *server, path string, difference error) {
	r.compared++
	if difference == nil {
		return
	}
	r.different++
	if r.different <= maxDifferences {
		progress("%s: %s: %v", other.name, path, difference)
	}
}

// isDeficient reports whether a query has failed, or its result is incomplete or empty.
func isDeficient(a fleet.Answer) bool {
	return a.Status != http.StatusOK || a.Header.Get("Muster-Complete") == "false" || aged.IsEmpty(a.Body)
}

// getAll sends requests as a browser does, and returns the bodies. An incomplete or empty result is an error.
func (s *server) getAll(ctx context.Context, paths []string) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	bodies := make([][]byte, len(paths))
	var work errgroup.Group
	work.SetLimit(cmp.Or(s.connections, browserConnections))
	for i, path := range paths {
		work.Go(func() error {
			a, err := fleet.Ask(ctx, client, http.MethodGet, s.url+path, map[string]string{"THANOS-TENANT": tenant}, nil)
			if err != nil {
				return err
			}
			if isDeficient(a) {
				return fmt.Errorf("%s: failed, incomplete or empty result of %s: %d %.500s", s.name, path, a.Status, a.Body)
			}
			bodies[i] = a.Body
			return nil
		})
	}
	return bodies, work.Wait()
}
