package throttle

import (
	"errors"
	"io/fs"
	"maps"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	period = 10 * time.Minute
	// The history is longer than the interval of head compactions, so it includes the peak of a tenant's churn.
	periods = int(3*time.Hour/period) + 1
	// recentPeriods is the number of periods that ended less than an hour ago.
	recentPeriods = int(time.Hour/period) + 1

	saveInterval = 10 * time.Second
)

// history holds a tenant's largest sizes in bytes for each period, newest first.
type history struct {
	largest [periods]int64
	calm    [periods]int64 // only the sizes that were measured while memory was plentiful
	elapsed time.Duration  // age of the newest period
}

func (h *history) record(size int64, calm bool, elapsed time.Duration) {
	h.elapsed += elapsed
	if h.elapsed >= period {
		h.elapsed = 0
		copy(h.largest[1:], h.largest[:])
		copy(h.calm[1:], h.calm[:])
		h.largest[0], h.calm[0] = 0, 0
	}
	h.largest[0] = max(h.largest[0], size)
	if calm {
		h.calm[0] = max(h.calm[0], size)
	}
}

// sizes returns the usual size, which is the largest size that is an hour old or was measured while
// memory was plentiful, and the largest of all sizes.
func (h *history) sizes() (usual, peak int64) {
	for i, size := range &h.largest {
		peak = max(peak, size)
		if i < recentPeriods {
			size = h.calm[i]
		}
		usual = max(usual, size)
	}
	return usual, peak
}

// forgetGrowth keeps the growth of the last hour from becoming usual.
func (h *history) forgetGrowth() { copy(h.largest[:recentPeriods], h.calm[:]) }

// savedSizes is the content of Config.File.
type savedSizes struct {
	// UsualBytes omits small tenants.
	UsualBytes map[string]int64 `json:"usual_bytes"`
}

func (g *Governor) load() {
	if err := durable.ReadJSON(g.cfg.File, &g.saved); err != nil {
		g.saved = savedSizes{}
		g.trustsReplay = true
		if !errors.Is(err, fs.ErrNotExist) {
			g.cfg.Log.Warn("failed to read the tenants' usual sizes, using their current sizes", "err", err)
		}
	}
	for name, size := range g.saved.UsualBytes {
		g.add(name, size)
	}
}

// save writes the usual sizes if they have changed. They are rounded, so that this is rare.
func (g *Governor) save() {
	if time.Since(g.savedAt) < saveInterval {
		return
	}
	g.savedAt = time.Now()
	sizes, unit := map[string]int64{}, g.negligible()
	g.mu.Lock()
	for name, t := range g.tenants {
		if t.usual >= unit {
			sizes[name] = t.usual / unit * unit
		}
	}
	g.mu.Unlock()
	if maps.Equal(sizes, g.saved.UsualBytes) {
		return
	}
	if err := durable.WriteJSON(g.cfg.File, savedSizes{sizes}); err != nil {
		g.cfg.Log.Warn("failed to save the tenants' usual sizes, retrying", "err", err)
		return
	}
	g.saved.UsualBytes = sizes
}
