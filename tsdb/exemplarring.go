package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	ringName = "exemplars.json"
	minRing  = 64
	// maxRing is the number of exemplars kept for a tenant without a configured limit. They use 64
	// MiB, plus their labels.
	maxRing = 1 << 20
)

// An exemplarRing manages the size of the TSDB's circular exemplar buffer. The TSDB preallocates
// the buffer at 64 bytes per exemplar, which would waste megabytes on a tenant that sends none. The
// buffer therefore starts empty and doubles when it is full. The new size is saved to a file first,
// because the next start replays the WAL into a buffer of the saved size and drops the exemplars
// that do not fit.
//
// The engine's writing lock guards it.
type exemplarRing struct {
	size  int64
	used  int64 // upper bound on the number of stored exemplars
	taken takenExemplars
}

// ringFile is the content of exemplars.json.
type ringFile struct {
	Size int64 `json:"size"`
}

// exemplarLimit returns how many exemplars the tenant may keep on this node.
func (s Settings) exemplarLimit() int64 {
	if s.Exemplars <= 0 {
		return maxRing
	}
	return s.Exemplars
}

// readRing returns the state of the exemplar buffer with its saved size, capped at the tenant's
// limit. If the size file cannot be read, the buffer starts empty so that the tenant can still
// accept samples.
func readRing(dir string, s Settings, log *slog.Logger) exemplarRing {
	var f ringFile
	if err := durable.ReadJSON(filepath.Join(dir, ringName), &f); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("failed to read exemplar buffer size, dropping stored exemplars", "tenant", s.Tenant, "err", err)
	}
	return exemplarRing{size: min(max(f.Size, 0), s.exemplarLimit()), taken: newTakenExemplars()}
}

// shrink counts the exemplars replayed from the WAL, and shrinks the buffer if it is much too
// large.
func (r *exemplarRing) shrink(e *engine) error {
	r.taken.limit(r.size)
	if r.size == 0 {
		return nil
	}
	all, err := e.selectExemplars(context.Background(), math.MinInt64, math.MaxInt64, []*labels.Matcher{everySeries})
	if err != nil {
		return fmt.Errorf("count exemplars: %w", err)
	}
	r.used = 0
	for _, series := range all {
		r.used += int64(len(series.Exemplars))
		hash := series.SeriesLabels.Hash()
		for _, one := range series.Exemplars {
			r.taken.take(hash, orderOf(one), true, math.MaxInt64)
		}
	}
	if want := max(2*r.used, minRing); want < r.size/2 {
		return r.resize(e, want)
	}
	return nil
}

// grow enlarges the buffer, up to the tenant's limit, if n more exemplars would not fit.
func (r *exemplarRing) grow(e *engine, n int64) error {
	limit := e.settings.Load().exemplarLimit()
	if r.used+n <= r.size || r.size >= limit {
		return nil
	}
	want := max(minRing, r.size)
	for want < r.used+n && want < limit {
		want *= 2
	}
	return r.resize(e, min(want, limit))
}

// applyLimit shrinks the buffer if the tenant's exemplar limit has been lowered.
func (r *exemplarRing) applyLimit(e *engine) error {
	if limit := e.settings.Load().exemplarLimit(); r.size > limit {
		return r.resize(e, limit)
	}
	return nil
}

// resize saves the new buffer size to disk and then applies it, keeping the newest exemplars.
func (r *exemplarRing) resize(e *engine, size int64) error {
	if err := durable.WriteJSON(filepath.Join(e.dir, ringName), ringFile{size}); err != nil {
		return fmt.Errorf("resize exemplar buffer: %w", err)
	}
	if err := e.configure(e.ooo.width(), size); err != nil {
		return fmt.Errorf("resize exemplar buffer: %w", err)
	}
	r.size, r.used = size, min(r.used, size)
	r.taken.limit(size)
	return nil
}

// added records that n exemplars were appended to the buffer.
func (r *exemplarRing) added(n int64) { r.used = min(r.used+n, r.size) }

// configure sets the TSDB's out-of-order window, in milliseconds, and the size of its exemplar
// buffer.
func (e *engine) configure(window, exemplars int64) error {
	return e.db.ApplyConfig(&config.Config{StorageConfig: config.StorageConfig{
		TSDBConfig:      &config.TSDBConfig{OutOfOrderTimeWindow: window},
		ExemplarsConfig: &config.ExemplarsConfig{MaxExemplars: exemplars},
	}})
}
