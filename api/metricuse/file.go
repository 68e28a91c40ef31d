package metricuse

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// saved is the content of a Tracker's file.
type saved struct {
	// SinceMs is like Record.SinceMs, for all tenants.
	SinceMs int64 `json:"since_ms"`
	// UntilMs is a recent time at which the node was running, in Unix milliseconds. Release 0.8.0 does not write it.
	UntilMs int64   `json:"until_ms,omitzero"`
	Pauses  []Pause `json:"pauses,omitempty"`
	// Members has the name and incarnation of each member since that time. It is nil before the tracking has begun.
	Members []string `json:"members"`
	// Revision is the revision of the control state from which Members comes. A starting node replays earlier states.
	Revision uint64 `json:"revision"`
	// Tenants has the queries of all tenants under "".
	Tenants map[string]*Record `json:"tenants"`
}

// observe applies the current time and control state. The caller holds the lock.
func (t *Tracker) observe() {
	if !t.loaded {
		return
	}
	t.advance(t.cfg.Now().UnixMilli())
	st := t.cfg.State()
	if st == t.checked || st.Revision() < t.Revision || st.Cluster() == nil {
		return
	}
	t.checked = st
	var members []string
	for _, m := range st.Members() {
		members = append(members, fmt.Sprintf("%s/%d", m.GetName(), m.GetIncarnation()))
	}
	if t.Members == nil || slices.ContainsFunc(t.Members, func(m string) bool { return !slices.Contains(members, m) }) {
		t.SinceMs = max(t.SinceMs, t.cfg.Now().UnixMilli())
	}
	if !slices.Equal(t.Members, members) {
		t.Members, t.Revision, t.changed = members, st.Revision(), true
	}
	for id, r := range t.Tenants {
		if id != "" && st.TenantWithData(id).GetIncarnation() != r.Incarnation && r.Incarnation <= st.Revision() {
			t.forget(id)
		}
	}
}

// Run reads the file, and keeps it current until ctx ends. The file changes with a day's first use of a selector,
// and every saveProgressMs.
func (t *Tracker) Run(ctx context.Context) error {
	// saveShare limits the time that writing a large file takes.
	const saveShare = 20
	t.load()
	failing := false
	for pause := t.cfg.Every; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
		began := time.Now()
		err := t.save()
		if err != nil && !failing {
			t.cfg.Log.Warn("failed to save the metrics' last uses", "err", err)
		}
		failing = err != nil
		pause = min(max(t.cfg.Every, saveShare*time.Since(began)), max(t.cfg.Every, time.Minute))
	}
	return nil
}

func (t *Tracker) load() {
	var file saved
	if err := durable.ReadJSON(t.cfg.File, &file); err != nil {
		file = saved{}
		if !errors.Is(err, fs.ErrNotExist) {
			t.cfg.Log.Warn("failed to read the metrics' last uses, starting again", "err", err)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.SinceMs = max(t.SinceMs, file.SinceMs)
	t.Members, t.Revision = file.Members, file.Revision
	t.UntilMs, t.Pauses = file.UntilMs, file.Pauses
	for id, r := range file.Tenants {
		if r != nil {
			t.merge(id, r)
		}
	}
	t.loaded = true
}

// save writes the file if the records have changed. After a failure, it removes the file, which would lack uses.
func (t *Tracker) save() error {
	file, changed := t.takeChanges()
	if !changed {
		return nil
	}
	err := durable.WriteJSON(t.cfg.File, file)
	if err != nil {
		_ = os.Remove(t.cfg.File)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.changed = true
	}
	return err
}

// takeChanges returns a copy of the records if they have changed since its last call.
func (t *Tracker) takeChanges() (_ saved, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observe()
	if !t.changed || t.Members == nil {
		return saved{}, false
	}
	t.changed = false
	file := t.saved
	file.Pauses = slices.Clone(t.Pauses)
	file.Tenants = make(map[string]*Record, len(t.Tenants))
	for id, r := range t.Tenants {
		one := *r
		one.Names = maps.Clone(r.Names)
		one.Patterns = maps.Clone(r.Patterns)
		file.Tenants[id] = &one
	}
	return file, true
}
