package main

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

// generated returns the directory with a dataset in one system's format. If no earlier run has left it, generated
// removes its outdated versions and calls write, which must create the directory.
func (o options) generated(d aged.Dataset, format string, write func(dir string) error) (string, error) {
	parent := filepath.Join(cmp.Or(o.data, o.dir), "aged-"+d.Name+"-"+format)
	dir := filepath.Join(parent, fmt.Sprint(d.End))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	progress("generating %s", dir)
	if err := os.RemoveAll(parent); err != nil {
		return "", err
	}
	if err := write(dir + ".tmp"); err != nil {
		return "", fmt.Errorf("generate %s: %w", dir, err)
	}
	return dir, os.Rename(dir+".tmp", dir)
}

func (o options) musterData(ctx context.Context, d aged.Dataset) (string, error) {
	return o.generated(d, "muster", func(dir string) error { return d.WriteMuster(ctx, dir, tenant) })
}

func (o options) prometheusData(ctx context.Context, d aged.Dataset) (string, error) {
	return o.generated(d, "prometheus", func(dir string) error { return d.WritePrometheus(ctx, dir) })
}

// victoriaMetricsData returns the fully merged data directory of one replica.
func (o options) victoriaMetricsData(ctx context.Context, d aged.Dataset) (string, error) {
	format := "victoriametrics"
	if o.victoriaMetrics == "" {
		format += "-single"
	}
	dir, err := o.generated(d, format, func(dir string) error {
		var p peer
		defer p.stop()
		pages, err := p.launchAgedVictoriaMetrics(ctx, options{dir: dir, victoriaMetrics: o.victoriaMetrics, victoriaSingle: o.victoriaSingle}, 1)
		if err != nil {
			return err
		}
		if err := d.Send(ctx, postTo(&p.server)); err != nil {
			return err
		}
		storage := &server{url: "http://" + pages[0]}
		if err := storage.awaitMetric(ctx, "vm_rows_added_to_storage_total", d.Samples()); err != nil {
			return err
		}
		if err := storage.forceMerge(ctx); err != nil {
			return err
		}
		return p.shutDown()
	})
	return filepath.Join(dir, "victoriametrics", "0"), err
}

// forceMerge makes a storage node of VictoriaMetrics flush and merge all its samples, and waits for the end.
func (s *server) forceMerge(ctx context.Context) error {
	for _, path := range []string{"/internal/force_flush", "/internal/force_merge"} {
		if err := trigger(ctx, s.url+path); err != nil {
			return err
		}
	}
	// The merge starts in the background, and the page of metrics is cached for a second.
	if err := fleet.Rest(ctx, 2*time.Second); err != nil {
		return err
	}
	return s.awaitMetric(ctx, "vm_active_force_merges", 0)
}

func (s *server) awaitMetric(ctx context.Context, name string, want int64) error {
	return fleet.AwaitWithin(ctx, 5*time.Minute, time.Second, func(ctx context.Context) error {
		var page strings.Builder
		if _, err := s.get(ctx, "/metrics", &page); err != nil {
			return err
		}
		if !strings.Contains(page.String(), fmt.Sprintf("\n%s %d\n", name, want)) {
			return fmt.Errorf("%s is not %d", name, want)
		}
		return nil
	})
}

// diskPerSample returns the bytes per sample of one replica of each system, including its index.
func diskPerSample(ctx context.Context, o options) ([]float64, error) {
	d := aged.DenseDays(time.Now())
	o.dir = filepath.Join(o.dir, d.Name)
	c, err := startAgedCluster(ctx, o, d, 1)
	if err != nil {
		return nil, err
	}
	c.awaitMerges(ctx, o.mergeWait)
	c.Stop()
	return o.bytesPerSample(ctx, d, c.archives)
}

// bytesPerSample returns the bytes per sample of each of muster's archives, and then of one replica of each other system.
func (o options) bytesPerSample(ctx context.Context, d aged.Dataset, dirs []string) (perSample []float64, _ error) {
	if o.prometheus != "" {
		dir, err := o.prometheusData(ctx, d)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, dir)
	}
	if o.hasVictoriaMetrics() {
		dir, err := o.victoriaMetricsData(ctx, d)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, filepath.Join(dir, "data")) // without the saved caches
	}
	samples := d.Samples()
	for _, dir := range dirs {
		size, err := bytesUnder(dir)
		if err != nil {
			return nil, err
		}
		perSample = append(perSample, float64(size)/float64(samples))
	}
	return perSample, nil
}

func bytesUnder(dir string) (size int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	})
	return size, err
}
