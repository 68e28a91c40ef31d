package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-metrics/muster/scripts/bench/history"
)

// historyStep is the smallest number of series that has all series of the queries.
const historyStep = 20_000

// historyEnd is the end of the newest generated block.
var historyEnd = time.Date(2025, time.January, 2, 0, 0, 0, 0, time.UTC)

// historyBench measures one part of --history, in its own bucket.
type historyBench struct {
	options
	minio  *history.MinIO
	missed error
}

// measureHistory returns an error if a figure exceeds its limit.
func measureHistory(ctx context.Context, o options) (failed error) {
	if o.series <= 0 || o.series%historyStep != 0 || o.times <= 0 {
		return fmt.Errorf("--history needs a positive multiple of %d for --series, and a positive number for --times", historyStep)
	}
	parts := map[string]func(*historyBench, context.Context) error{
		"reads": (*historyBench).measureReads, "compaction": (*historyBench).measureCompactions,
	}
	for name := range strings.SplitSeq(o.history, ",") {
		if parts[name] == nil {
			return errors.Join(failed, fmt.Errorf("--history %q: want reads or compaction", name))
		}
		h := &historyBench{options: o}
		h.dir = filepath.Join(o.dir, name)
		err := h.run(ctx, parts[name])
		failed = errors.Join(failed, h.missed, err)
	}
	return failed
}

func (h *historyBench) run(ctx context.Context, part func(*historyBench, context.Context) error) error {
	if !h.keep {
		defer os.RemoveAll(h.dir)
	}
	free, err := freeAddresses(ctx, 1)
	if err != nil {
		return err
	}
	h.minio, err = history.StartMinIO(ctx, filepath.Join(h.dir, "minio"), free[0])
	if err != nil {
		return err
	}
	defer h.minio.Stop()
	return part(h, ctx)
}

// require prints a figure, and records an error unless it is within its limit.
func (h *historyBench) require(name string, got, limit float64) {
	text := fmt.Sprintf("%s: %.4g, at most %g", name, got, limit)
	if got <= limit {
		fmt.Println(text + ": ok")
		return
	}
	fmt.Println(text + ": MISSED")
	h.missed = errors.Join(h.missed, errors.New(text))
}

// peakDuring calls work, and returns the greatest value of a gauge meanwhile.
func peakDuring(gauge func() (int64, error), work func() error) (peak int64, _ error) {
	done := make(chan error, 1)
	go func() { done <- work() }()
	for {
		now, err := gauge()
		if err != nil {
			return 0, errors.Join(err, <-done)
		}
		peak = max(peak, now)
		select {
		case err := <-done:
			return peak, err
		case <-time.After(20 * time.Millisecond):
		}
	}
}
