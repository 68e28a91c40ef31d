package stats

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Config configures a History. Members, Now and Read are required.
type Config struct {
	// MinInterval lengthens the interval at which statistics are recorded, to save CPU time in
	// simulations.
	MinInterval time.Duration
	Members     *fanout.Group
	// Now returns the cluster's time.
	Now func() time.Time
	// Read returns this node's current statistics. It is called each time a data point is recorded.
	Read func() Reading
	// WriteBounds are the upper bounds of the write duration histogram's buckets, in seconds.
	WriteBounds []float64
	// File is the path at which the recorded statistics are saved across restarts. If it is empty,
	// they are not saved.
	File string
	Log  *slog.Logger
}

// saveEvery is how often the recorded statistics are saved to disk. A crash loses the data points
// recorded since the last save.
const saveEvery = time.Minute

// History records this node's statistics and serves the history of the entire cluster.
type History struct {
	cfg          Config
	question     fanout.Call[query, Points]
	copyQuestion fanout.Call[copyQuery, Points]

	mu     sync.Mutex
	ring   *ring
	copies map[string]*ring // backup copies of the statistics of at most two other members, by name
}

// query requests the statistics that a member recorded after a given 10-second step.
type query struct {
	After int64 `json:"after"`
	// Nodes requests the statistics for per-node graphs in addition to the statistics for cluster
	// totals.
	Nodes bool `json:"nodes,omitempty"`
}

// New returns a History and registers the handlers through which other members request this node's
// statistics. Call Run to start recording.
func New(cfg Config) *History {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	h := &History{cfg: cfg, ring: newRing(statisticsOf(cfg.WriteBounds)), copies: map[string]*ring{}}
	h.question = fanout.Handle(cfg.Members, "history", func(_ context.Context, q query) (Points, error) {
		return h.after(q.After, q.Nodes), nil
	})
	h.copyQuestion = fanout.Handle(cfg.Members, "history_copy", h.copyAfter)
	return h
}

func (h *History) after(step int64, nodes bool) Points {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ring.after(step, nodes)
}

// Run records this node's statistics every ten seconds until ctx is canceled.
func (h *History) Run(ctx context.Context) error {
	h.load()
	now := h.read()
	h.mu.Lock()
	h.ring.begin(stepOf(h.cfg.Now()), now)
	h.mu.Unlock()
	var background sync.WaitGroup // saving to disk and backing up other members' statistics run in separate goroutines, because either may hang
	defer background.Wait()
	background.Go(func() { h.keepSaved(ctx) })
	background.Go(func() { h.keepCopies(ctx) })
	for {
		next := time.NewTimer(h.untilStep(h.cfg.Now()))
		select {
		case <-ctx.Done():
			next.Stop()
			return nil
		case <-next.C:
		}
		now, step := h.read(), stepOf(h.cfg.Now())
		h.mu.Lock()
		h.ring.record(step, now)
		h.mu.Unlock()
	}
}

// interval returns the time between two recordings of this node's statistics.
func (h *History) interval() time.Duration { return max(Step, h.cfg.MinInterval) }

// untilStep returns the time until this node's statistics are next due to be recorded.
func (h *History) untilStep(now time.Time) time.Duration {
	return h.interval() - time.Duration(now.UnixNano()%int64(h.interval()))
}

func (h *History) read() Reading {
	at := time.Now()
	now := h.cfg.Read()
	now.at = at
	return now
}

// keepSaved saves the recorded statistics to disk periodically, and once more when ctx is canceled.
func (h *History) keepSaved(ctx context.Context) {
	if h.cfg.File == "" {
		return
	}
	tick := time.NewTicker(saveEvery / Step * h.interval())
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		text, err := json.Marshal(h.after(0, true))
		if err == nil {
			err = durable.WriteFile(h.cfg.File, text)
		}
		if err != nil {
			h.cfg.Log.Debug("failed to save statistics history", "err", err)
		}
	}
}

// load restores the recorded statistics from disk. If that fails, the history starts empty.
func (h *History) load() {
	if h.cfg.File == "" {
		return
	}
	var saved Points
	text, err := os.ReadFile(h.cfg.File)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err == nil {
		h.mu.Lock()
		err = h.ring.extend(saved)
		h.mu.Unlock()
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.cfg.Log.Info("failed to load statistics history, starting empty", "err", err)
	}
}
