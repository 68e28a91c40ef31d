package repair

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// memory is what survives a restart of this node, in Config.File. If the machine fails, the notes
// of the last seconds are lost.
type memory struct {
	// WidthMs is the width of a window in milliseconds.
	WidthMs int64 `json:"width_ms"`
	// Newest is the newest window that was compared with each other store.
	Newest map[ring.Store]int64 `json:"newest"`
	// Missed is what did not reach other stores.
	Missed map[ring.Store]missedNote `json:"missed,omitempty"`
	// Refused is what this store has refused, by window.
	Refused map[int64]refusal `json:"refused,omitempty"`

	saved []byte // what File has
}

// missedNote is some Unix minutes, and when their samples were written.
type missedNote struct {
	Minutes []int64     `json:"minutes"`
	Written ring.Period `json:"written"`
}

// recall reads what this node knew before its start, once.
func (h *Healer) recall() {
	if h.memory != nil {
		return
	}
	m := &memory{}
	if err := durable.ReadJSON(h.cfg.File, m); err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.cfg.Log.Warn("not known what other replicas missed before this start: all windows are compared again", "err", err)
	}
	for store, note := range m.Missed {
		h.cfg.Missed.Add(store, slices.Values(note.Minutes), note.Written)
	}
	for _, r := range m.Refused {
		for tenant := range r.Tenants {
			h.noteRefusal(tenant, slices.Collect(maps.Keys(r.Minutes)), r.Written)
		}
	}
	if width := h.cfg.Window.Milliseconds(); m.WidthMs != width || m.Newest == nil {
		m.WidthMs, m.Newest = width, map[ring.Store]int64{}
	}
	h.memory = m
}

// save is remember for a healer that goes on without it.
func (h *Healer) save() {
	if err := h.remember(); err != nil {
		h.cfg.Log.Warn("after a restart this node would not know what other replicas missed", "err", err)
	}
}

// remember writes what has changed.
func (h *Healer) remember() error {
	h.recall()
	m := h.memory
	m.Missed, m.Refused = map[ring.Store]missedNote{}, h.refusals.all()
	for store := range maps.Keys(h.cfg.Missed.Stores()) {
		answer := h.cfg.Missed.Answer(store, 0)
		note := missedNote{Written: ring.Period{Begin: answer.GetWrittenFrom(), End: answer.GetWrittenTo()}}
		for _, t := range answer.GetTimes() {
			note.Minutes = append(note.Minutes, minutesBetween(t.GetMinTime(), t.GetMaxTime())...)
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
