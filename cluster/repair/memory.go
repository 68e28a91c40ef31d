package repair

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// savedState is the healer state that is persisted in Config.File across restarts. If the machine
// fails, the last few seconds of changes are lost.
type savedState struct {
	// WidthMs is the width of a window in milliseconds.
	WidthMs int64 `json:"width_ms"`
	// Newest maps each other store to the number of the newest block time range that was compared
	// with it.
	Newest map[ring.Store]int64 `json:"newest"`
	// Missed holds, for each other store, the minutes in which writes did not reach it.
	Missed map[ring.Store]missedNote `json:"missed,omitempty"`
	// Refused records the tenants and minutes for which this store refused samples, by block time
	// range.
	Refused map[int64]refusal `json:"refused,omitempty"`

	saved []byte // current contents of Config.File
}

// missedNote lists the Unix minutes that a store missed and the period in which their samples were
// written.
type missedNote struct {
	Minutes []int64     `json:"minutes"`
	Written ring.Period `json:"written"`
}

// loadState reads the persisted healer state on the first call. Later calls do nothing.
func (h *Healer) loadState() {
	if h.persisted != nil {
		return
	}
	m := &savedState{}
	if err := durable.ReadJSON(h.cfg.File, m); err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.cfg.Log.Warn("failed to read repair state, comparing all windows again", "err", err)
	}
	for store, note := range m.Missed {
		h.cfg.Missed.Add(store, slices.Values(note.Minutes), note.Written)
	}
	for _, r := range m.Refused {
		for tenant := range r.Tenants {
			h.recordRefusal(tenant, slices.Collect(maps.Keys(r.Minutes)), r.Written)
		}
	}
	if width := h.cfg.Window.Milliseconds(); m.WidthMs != width || m.Newest == nil {
		m.WidthMs, m.Newest = width, map[ring.Store]int64{}
	}
	h.persisted = m
}

// saveOrWarn calls saveState and logs any error.
func (h *Healer) saveOrWarn() {
	if err := h.saveState(); err != nil {
		h.cfg.Log.Warn("failed to save repair state; a restart would lose track of samples that other replicas missed", "err", err)
	}
}

// saveState writes the healer state to Config.File if it has changed.
func (h *Healer) saveState() error {
	h.loadState()
	m := h.persisted
	m.Missed, m.Refused = map[ring.Store]missedNote{}, h.refusals.all()
	for store := range maps.Keys(h.cfg.Missed.Stores()) {
		answer := h.cfg.Missed.Answer(store, 0)
		note := missedNote{Written: ring.Period{Begin: answer.GetWrittenFrom(), End: answer.GetWrittenTo()}}
		for _, t := range answer.GetTimes() {
			note.Minutes = append(note.Minutes, diff.MinutesBetween(t.GetMinTime(), t.GetMaxTime())...)
		}
		m.Missed[store] = note
	}
	text, err := json.Marshal(m)
	if err != nil || slices.Equal(text, m.saved) {
		return err
	}
	if err := durable.WriteFile(h.cfg.File, text); err != nil {
		return err
	}
	m.saved = text
	return nil
}
