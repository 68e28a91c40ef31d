// Package metricuse records on which day each metric was last queried through this node.
//
// It records the name matchers of selectors instead of the series that they find, so that cached results and selectors
// that match nothing count too. A metric is known to be unused only from Record.SinceMs on. That time moves forward
// whenever records may have been lost: when they exceed their limit, a member leaves with its own, or a data directory
// may have been restored from a backup.
package metricuse

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// Limits on the memory of the records, in bytes. A pattern counts for more than its size, because each report evaluates
// it for all metrics.
const (
	maxTenantBytes = 2 << 20
	maxTotalBytes  = 16 << 20
	tenantCost     = 256
	nameCost       = 48
	patternCost    = 4 << 10
)

// Day is a number of days since the Unix epoch, in UTC. 0 means never.
type Day int64

// DayOf returns the day of a time in Unix milliseconds.
func DayOf(ms int64) Day { return Day(ms / state.Day) }

// EndMs returns the first time after the day, in Unix milliseconds.
func (d Day) EndMs() int64 { return (int64(d) + 1) * state.Day }

// Record holds the last day on which each selector of a tenant was used.
type Record struct {
	Incarnation uint64 `json:"incarnation,omitzero"`
	// SinceMs is the time from which no use is missing, in Unix milliseconds.
	SinceMs int64          `json:"since_ms,omitzero"`
	Names   map[string]Day `json:"names,omitempty"`
	// Patterns has a selector with only the name matchers for each selector that does not list its names.
	Patterns map[string]Day `json:"patterns,omitempty"`
	// Unnamed is the last day of a selector that matches all names.
	Unnamed Day `json:"unnamed,omitzero"`
	// Pauses has the node's pauses. Only Tracker.Of sets it.
	Pauses []Pause `json:"pauses,omitempty"`

	bytes int
}

func newRecord(incarnation uint64) *Record {
	return &Record{Incarnation: incarnation, Names: map[string]Day{}, Patterns: map[string]Day{}, bytes: tenantCost}
}

// Merge adds the uses in another record, which may be nil.
func (r *Record) Merge(other *Record) {
	if other == nil {
		return
	}
	r.SinceMs = max(r.SinceMs, other.SinceMs)
	r.Unnamed = max(r.Unnamed, other.Unnamed)
	for name, day := range other.Names {
		r.add(&r.Names, name, nameCost, day)
	}
	for pattern, day := range other.Patterns {
		r.add(&r.Patterns, pattern, patternCost, day)
	}
}

func (r *Record) add(to *map[string]Day, key string, cost int, day Day) {
	if *to == nil {
		*to = map[string]Day{}
	}
	last, known := (*to)[key]
	if !known {
		r.bytes += len(key) + cost
	}
	(*to)[strings.Clone(key)] = max(last, day) // an assignment also replaces the key, which may point into a request
}

// shrink forgets the older half of the days with uses, and with them the time up to their end.
func (r *Record) shrink() {
	days := slices.AppendSeq(slices.Collect(maps.Values(r.Names)), maps.Values(r.Patterns))
	if len(days) == 0 {
		return
	}
	slices.Sort(days)
	through := days[len(days)/2]
	kept := newRecord(r.Incarnation)
	isOld := func(_ string, day Day) bool { return day <= through }
	maps.DeleteFunc(r.Names, isOld)
	maps.DeleteFunc(r.Patterns, isOld)
	kept.Merge(r)
	kept.SinceMs = max(kept.SinceMs, through.EndMs())
	*r = *kept
}

// A use is a selector in the form in which it is recorded. The zero value matches all names.
type use struct {
	names   []string
	pattern string
}

func useOf(selector []*labels.Matcher) use {
	var pattern []string
	for _, m := range selector {
		switch {
		case m.Name != model.MetricNameLabel || matchesAllNames(m):
		case m.Type == labels.MatchEqual:
			return use{names: []string{m.Value}}
		case m.Type == labels.MatchRegexp && len(m.SetMatches()) > 0:
			return use{names: m.SetMatches()}
		default:
			pattern = append(pattern, m.String())
		}
	}
	if len(pattern) == 0 {
		return use{}
	}
	return use{pattern: "{" + strings.Join(pattern, ",") + "}"}
}

func matchesAllNames(m *labels.Matcher) bool {
	if m.Type == labels.MatchRegexp {
		return m.Value == ".+" || m.Value == ".*"
	}
	return m.Type != labels.MatchEqual && m.Value == ""
}

// IsUnnamed reports whether a selector matches all metric names.
func IsUnnamed(selector []*labels.Matcher) bool { return useOf(selector).isUnnamed() }

func (u use) isUnnamed() bool { return len(u.names) == 0 && u.pattern == "" }

// IsSearch reports whether a lookup of series or labels is a search among metric names, which uses no metric. Query
// editors send such lookups while the user types. The label argument is the label whose values are listed, or "".
func IsSearch(label string, selector []*labels.Matcher) bool {
	return label == model.MetricNameLabel || useOf(selector).pattern != ""
}

// has reports whether the record, which may be nil, already has a use on the given day.
func (r *Record) has(u use, day Day) bool {
	switch {
	case r == nil:
		return false
	case u.isUnnamed():
		return r.Unnamed >= day
	case u.pattern != "":
		return r.Patterns[u.pattern] >= day
	}
	return !slices.ContainsFunc(u.names, func(name string) bool { return r.Names[name] < day })
}

// Config holds the dependencies of a Tracker. All fields are required.
type Config struct {
	State func() *state.State
	Now   func() time.Time
	// File keeps the records across restarts.
	File string
	// Every is the pause between two checks for changes, which a crash loses.
	Every time.Duration
	Log   *slog.Logger
}

// Tracker holds this node's records. It is safe for concurrent use, and a nil Tracker records nothing.
type Tracker struct {
	cfg Config

	mu sync.RWMutex
	saved
	bytes   int
	changed bool // since the last save
	loaded  bool
	checked *state.State
}

// New returns a Tracker, which knows the earlier uses once Run has read its file.
func New(cfg Config) *Tracker {
	return &Tracker{cfg: cfg, saved: saved{Tenants: map[string]*Record{}}}
}

// Note records a selector of a query of one tenant or, with the zero key, of all tenants.
func (t *Tracker) Note(key tsdb.Key, selector []*labels.Matcher) {
	if t == nil {
		return
	}
	u, today := useOf(selector), DayOf(t.cfg.Now().UnixMilli())
	t.mu.RLock()
	known := t.Tenants[key.Tenant].has(u, today) && t.Tenants[key.Tenant].Incarnation == key.Incarnation
	t.mu.RUnlock()
	if known {
		return
	}
	one := newRecord(key.Incarnation)
	switch {
	case u.isUnnamed():
		one.Unnamed = today
	case u.pattern != "":
		one.Patterns[u.pattern] = today
	}
	for _, name := range u.names {
		one.Names[name] = today
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.merge(key.Tenant, one)
}

// merge adds uses to a tenant's record, and enforces the limits. The caller holds the lock.
func (t *Tracker) merge(id string, uses *Record) {
	r := t.Tenants[id]
	if r == nil || r.Incarnation < uses.Incarnation {
		t.forget(id)
		r = newRecord(uses.Incarnation)
		t.Tenants[id] = r
		t.bytes += r.bytes
	}
	if r.Incarnation != uses.Incarnation {
		return
	}
	t.changed = true
	t.bytes -= r.bytes
	r.Merge(uses)
	for r.bytes > maxTenantBytes {
		r.shrink()
	}
	t.bytes += r.bytes
	if t.bytes > maxTotalBytes {
		t.shrinkLargest()
	}
}

// shrinkLargest frees a quarter of the memory, starting with the tenants that use the most.
func (t *Tracker) shrinkLargest() {
	const target = maxTotalBytes / 4 * 3
	for _, r := range slices.SortedFunc(maps.Values(t.Tenants), func(a, b *Record) int { return cmp.Compare(b.bytes, a.bytes) }) {
		if t.bytes > target {
			t.bytes -= r.bytes
			r.shrink()
			t.bytes += r.bytes
		}
	}
	if t.bytes > target { // too many tenants
		clear(t.Tenants)
		t.bytes = 0
		t.SinceMs = max(t.SinceMs, t.cfg.Now().UnixMilli())
	}
}

func (t *Tracker) forget(id string) {
	if r := t.Tenants[id]; r != nil {
		t.bytes -= r.bytes
		delete(t.Tenants, id)
	}
}

// Of returns a copy of a tenant's record, with the queries of all tenants. It returns nil if this node does not know
// since when it has recorded all uses.
func (t *Tracker) Of(tenant *clusterpb.Tenant) *Record {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.observe()
	if t.Members == nil {
		return nil
	}
	out := &Record{SinceMs: max(t.SinceMs, tenant.GetCreatedMs()), Pauses: slices.Clone(t.Pauses)}
	out.Merge(t.Tenants[""])
	if own := t.Tenants[tenant.GetId()]; own != nil && own.Incarnation == tenant.GetIncarnation() {
		out.Merge(own)
	}
	return out
}
