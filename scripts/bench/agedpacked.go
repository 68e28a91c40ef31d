package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

const (
	allPackedParts = "packed"
	packedOnOne    = "packed-1"
	packedOnThree  = "packed-3"

	// packedPause lets the nodes finish the work that follows their last merge.
	packedPause = 20 * time.Second
)

func (r *agedRun) measurePackedOnOne(ctx context.Context) error {
	r.nodes = 1
	if r.victoriaSingle != "" {
		r.victoriaMetrics = ""
	}
	return r.measurePacked(ctx)
}

func (r *agedRun) measurePacked(ctx context.Context) error {
	if r.times < 1 {
		return errors.New("--times must be at least 1")
	}
	name := r.parts[0]
	r.dir = filepath.Join(r.dir, name)
	r.prometheus = ""
	r.noBucket = true
	r.noPeerCache = true
	r.report.HasReference = r.baseline != ""

	now := time.Now()
	r.dataset = aged.Quarter(now)
	if err := r.queryPacked(ctx, aged.PackedDashboards(name, now, r.times)); err != nil {
		return err
	}
	r.dataset = aged.DenseDays(now)
	if err := r.queryPacked(ctx, aged.PackedInstants(name, r.dataset, r.times)); err != nil {
		return err
	}
	var archives []string
	for _, c := range r.clusters() {
		archives = append(archives, c.archives[0])
	}
	sizes, err := r.bytesPerSample(ctx, r.dataset, archives)
	if err != nil {
		return err
	}
	r.report.AddLimitedFigure(aged.PackedSize, "%.3f", sizes)
	return nil
}

// queryPacked starts the systems with r.dataset, measures a part without writes, and stops them.
func (r *agedRun) queryPacked(ctx context.Context, part aged.Part) error {
	defer r.stopSystems()
	if err := r.startSystems(ctx); err != nil {
		return err
	}
	for _, s := range r.systems {
		s.connections = 1
	}
	if err := r.cluster.awaitArchives(ctx, r.mergeWait, "packed", aged.CheckPacked); err != nil {
		return fmt.Errorf("muster: %w", err)
	}
	if r.baselineCluster != nil {
		if err := r.baselineCluster.awaitArchives(ctx, r.mergeWait, "merged", aged.CheckMerged); err != nil {
			return fmt.Errorf("baseline: %w", err)
		}
	}
	if err := fleet.Rest(ctx, packedPause); err != nil {
		return err
	}
	if err := r.measureBackground(ctx, "idle, dataset "+r.dataset.Name); err != nil {
		return err
	}
	return r.measureQueries(ctx, []aged.Part{part})
}
