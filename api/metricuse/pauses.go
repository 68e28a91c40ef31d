package metricuse

import (
	"slices"
	"time"
)

const (
	// minPauseMs is the length of the shortest Pause. Restarts and upgrades take less time.
	minPauseMs = int64(time.Hour / time.Millisecond)
	// saveProgressMs is the interval at which the file records that the node is still running.
	saveProgressMs = minPauseMs / 12
	// maxPauses limits a node's pauses. The tracked time begins after a pause that was dropped.
	maxPauses = 32
)

// A Pause is a long time of which a node has no record, in Unix milliseconds. Either the node was stopped, or its data
// directory is a backup and lacks the queries of that time.
type Pause struct {
	StartMs int64 `json:"start_ms"`
	EndMs   int64 `json:"end_ms"`
}

// advance records that the node is running. The caller holds the lock.
func (t *Tracker) advance(nowMs int64) {
	if t.UntilMs != 0 && nowMs-t.UntilMs >= minPauseMs {
		t.Pauses = append(t.Pauses, Pause{t.UntilMs, nowMs})
	}
	if len(t.Pauses) > maxPauses {
		t.SinceMs = max(t.SinceMs, t.Pauses[0].EndMs)
		t.Pauses = slices.Delete(t.Pauses, 0, 1)
	}
	if nowMs-t.UntilMs >= saveProgressMs {
		t.UntilMs = nowMs
		t.changed = true
	}
}

// DeclareGap records that uses up to the given time, or up to now, may be lost because the data directory was rolled back.
func (t *Tracker) DeclareGap(until time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.SinceMs = max(t.SinceMs, until.UnixMilli(), t.cfg.Now().UnixMilli())
	t.changed = true
}

// Combine merges the records of all members. The tracked time begins after the last pause that all of them share,
// because only a member that kept running can detect that another member was restored from a backup.
func Combine(members []*Record) *Record {
	all := &Record{}
	for _, r := range members {
		all.Merge(r)
	}
	if slices.Contains(members, nil) {
		return all
	}
	for _, r := range members {
		for _, p := range r.Pauses {
			if !slices.ContainsFunc(members, func(other *Record) bool { return other.wasRunningBefore(p.EndMs) }) {
				all.SinceMs = max(all.SinceMs, p.EndMs)
			}
		}
	}
	return all
}

// wasRunningBefore reports whether the moment just before the given time is outside all pauses.
func (r *Record) wasRunningBefore(ms int64) bool {
	return !slices.ContainsFunc(r.Pauses, func(p Pause) bool { return p.StartMs < ms && ms <= p.EndMs })
}
