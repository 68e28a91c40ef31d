package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	// filterLimit is the most CPU time of a filtered query, relative to the query with the matcher written out.
	filterLimit = 1.1
	filterBurst = 200 // queries per burst
)

// filterCases has the matcher of each case, by name.
var filterCases = [][2]string{{"one host", `instance="10.12.0.7:8080"`}, {"half of the hosts", `instance=~"10.12.0.[0-9]*[02468]:8080"`}}

// measureFilters compares the CPU time of filtered queries with the same queries that contain the filter's matcher.
func measureFilters(ctx context.Context, o options) (failed error) {
	if o.times < 2 {
		return fmt.Errorf("--times is %d, but a confidence interval needs at least 2", o.times)
	}
	f, err := startMuster(ctx, o, o.nodes[0])
	if err != nil {
		return err
	}
	defer f.Stop()
	cluster := musterOf(f)
	end := time.Now().Unix()
	if err := fill(ctx, o, cluster, slices.Collect(load.From(0, smallHosts*load.Names)), end*1000-int64(smallRounds)*step, smallRounds); err != nil {
		return err
	}
	for _, c := range filterCases {
		e, err := compareFilter(ctx, o, cluster, c[1], end)
		if err != nil {
			return fmt.Errorf("%s: %w", c[0], err)
		}
		fmt.Fprintf(os.Stdout, "filter for %s: %.2f times the CPU time of the matcher (%.2f to %.2f), limit %.1f\n", c[0], e.ratio, e.low, e.high, filterLimit)
		if e.ratio > filterLimit {
			failed = errors.Join(failed, fmt.Errorf("the filter for %s exceeds its limit", c[0]))
		}
	}
	return failed
}

// compareFilter sends alternating bursts of a graph that ends at end, in Unix seconds.
func compareFilter(ctx context.Context, o options, s *server, matcher string, end int64) (estimate, error) {
	graph := func(matchers string) string {
		expr := url.QueryEscape("sum(rate(" + load.Name(1) + matchers + "[5m]))")
		return fmt.Sprintf("/api/v1/query_range?query=%s&start=%d&end=%d&step=60", expr, end-1800, end)
	}
	selector := "{" + matcher + "}"
	paths := [2]string{graph("") + "&extra_filters[]=" + url.QueryEscape(selector), graph(selector)}
	filtered, filteredErr := s.results(ctx, paths[0])
	written, writtenErr := s.results(ctx, paths[1])
	if err := errors.Join(filteredErr, writtenErr); err != nil {
		return estimate{}, err
	}
	if len(written) != 1 || !reflect.DeepEqual(filtered, written) {
		return estimate{}, fmt.Errorf("the filter returned %v and the matcher %v, want the same series", filtered, written)
	}
	var spent [2]time.Duration // both sides run on the same nodes
	send := func(side, _ int) error {
		before := s.usage().CPU()
		for range filterBurst {
			if _, err := s.get(ctx, paths[side], io.Discard); err != nil {
				return err
			}
		}
		spent[side] += s.usage().CPU() - before
		return nil
	}
	seconds, err := alternate(o.times, send, func(side int) (time.Duration, error) { return spent[side], nil })
	if err != nil {
		return estimate{}, err
	}
	return estimateRatio(seconds[0], seconds[1]), nil
}
