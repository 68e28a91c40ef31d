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
	// maxRing is the limit of a tenant without one: 64 MiB, and the labels of the
	// exemplars.
	maxRing = 1 << 20
)

// An exemplarRing is the size of the ring buffer in which the TSDB keeps exemplars. The
// TSDB allocates it completely, 64 bytes an exemplar, which would be megabytes for a tenant
// that sends none. So it begins empty and doubles when it is full. Its size is written to a
// file before it grows: the next start replays the log into a ring of that size and drops
// what does not fit.
//
// It is guarded by the engine's writing.
type exemplarRing struct {
	size  int64
	used  int64 // how many exemplars there are at most
	taken takenExemplars
}

// ringFile is the content of exemplars.json.
type ringFile struct {
	Size int64 `json:"size"`
}

// exemplarLimit is how many exemplars the tenant may have on this node.
func (s Settings) exemplarLimit() int64 {
	if s.Exemplars <= 0 {
		return maxRing
	}
	return s.Exemplars
}

// readRing gives the ring of the last opening, as far as the limit allows. If its file
// cannot be read the ring is empty, because samples matter more than exemplars.
func readRing(dir string, s Settings, log *slog.Logger) exemplarRing {
	var f ringFile
	if err := durable.ReadJSON(filepath.Join(dir, ringName), &f); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("exemplars of the last run are lost: the file with their number cannot be read", "tenant", s.Tenant, "err", err)
	}
	return exemplarRing{size: min(max(f.Size, 0), s.exemplarLimit()), taken: newTakenExemplars()}
}

// shrink counts the exemplars from the log, and makes a much too large ring smaller.
func (r *exemplarRing) shrink(e *engine) error {
	r.taken.limit(r.size)
	if r.size == 0 {
		return nil
	}
	q, err := e.db.ExemplarQuerier(context.Background())
	if err != nil {
		return fmt.Errorf("count exemplars: %w", err)
	}
	all, err := q.Select(math.MinInt64, math.MaxInt64, []*labels.Matcher{everySeries})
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

// grow makes the ring larger if n more exemplars do not fit and the limit allows it.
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

// applyLimit makes the ring smaller if the limit is lower now.
func (r *exemplarRing) applyLimit(e *engine) error {
	if limit := e.settings.Load().exemplarLimit(); r.size > limit {
		return r.resize(e, limit)
	}
	return nil
}

// resize changes the size and keeps the newest exemplars. The size is written to its file
// first.
func (r *exemplarRing) resize(e *engine, size int64) error {
	if err := durable.WriteJSON(filepath.Join(e.dir, ringName), ringFile{size}); err != nil {
		return fmt.Errorf("resize the ring of exemplars: %w", err)
	}
	if err := e.configure(e.ooo.width(), size); err != nil {
		return fmt.Errorf("resize the ring of exemplars: %w", err)
	}
	r.size, r.used = size, min(r.used, size)
	r.taken.limit(size)
	return nil
}

// added counts n more exemplars.
func (r *exemplarRing) added(n int64) { r.used = min(r.used+n, r.size) }

// configure sets the width of the out-of-order window, in ms, and the size of the ring of
// exemplars.
func (e *engine) configure(window, exemplars int64) error {
	return e.db.ApplyConfig(&config.Config{StorageConfig: config.StorageConfig{
		TSDBConfig:      &config.TSDBConfig{OutOfOrderTimeWindow: window},
		ExemplarsConfig: &config.ExemplarsConfig{MaxExemplars: exemplars},
	}})
}
