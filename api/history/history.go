package history

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/members"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Config configures a History. Members, Now and Read are required.
type Config struct {
	// MinInterval lengthens the time between two points, to save CPU time in simulations.
	MinInterval time.Duration
	Members     *members.Group
	// Now is the cluster's time.
	Now func() time.Time
	// Read measures this node. It is called at every step.
	Read func() Reading
	// WriteBounds are the upper bounds of Reading.Writes, in seconds.
	WriteBounds []float64
	// File keeps the points for the next start; "": they end with the process.
	File string
	Log  *slog.Logger
}

// saveEvery is how often the points are saved: after a crash those since then are missing.
const saveEvery = time.Minute

// History notes this node's figures, and answers for the cluster.
type History struct {
	cfg          Config
	question     members.Question[query, Points]
	copyQuestion members.Question[copyQuery, Points]

	mu     sync.Mutex
	ring   *ring
	copies map[string]*ring // of at most two other members, by name
}

// query asks a member for its points after a step.
type query struct {
	After int64 `json:"after"`
	// Nodes asks for what the nodes' own lists need, beside the cluster's.
	Nodes bool `json:"nodes,omitempty"`
}

// New adds the members' question. Run begins to note points.
func New(cfg Config) *History {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	h := &History{cfg: cfg, ring: newRing(figuresOf(cfg.WriteBounds)), copies: map[string]*ring{}}
	h.question = members.Handle(cfg.Members, "history", func(_ context.Context, q query) (Points, error) {
		return h.after(q.After, q.Nodes), nil
	})
	h.copyQuestion = members.Handle(cfg.Members, "history_copy", h.copyAfter)
	return h
}

func (h *History) after(step int64, nodes bool) Points {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ring.after(step, nodes)
}

// Run notes a point at every step until ctx ends.
func (h *History) Run(ctx context.Context) error {
	h.load()
	now := h.read()
	h.mu.Lock()
	h.ring.begin(stepOf(h.cfg.Now()), now)
	h.mu.Unlock()
	var apart sync.WaitGroup // because a disk or a member may hang
	defer apart.Wait()
	apart.Go(func() { h.keepSaved(ctx) })
	apart.Go(func() { h.keepCopies(ctx) })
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
		h.ring.note(step, now)
		h.mu.Unlock()
	}
}

// interval is the time between two points.
func (h *History) interval() time.Duration { return max(Step, h.cfg.MinInterval) }

// untilStep returns the time from now until the next point is due.
func (h *History) untilStep(now time.Time) time.Duration {
	return h.interval() - time.Duration(now.UnixNano()%int64(h.interval()))
}

func (h *History) read() Reading {
	at := time.Now()
	now := h.cfg.Read()
	now.at = at
	return now
}

// keepSaved saves the points now and then, and when ctx ends.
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
			h.cfg.Log.Debug("the history is not saved; the next start lacks it", "err", err)
		}
	}
}

// load continues with the points that were saved. Without them the graphs begin anew.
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
		h.cfg.Log.Info("the history begins anew", "err", err)
	}
}
