package resultcache

import (
	"container/list"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/tsdb"
)

// Key has all that determines the value of a query at a step, apart from the samples.
type Key struct {
	// Tenant is charged for the entry.
	Tenant tsdb.Key
	// Sources has the ID, the incarnation and the revision of the deletions of each tenant that the query reads.
	Sources string
	// TenantLabel is true if the series have the tenant label.
	TenantLabel bool
	// Settings is the version of the cluster's settings.
	Settings   uint64
	Expression string
	Lookback   time.Duration
	// Interval is the time between steps, and Phase is the start modulo the interval, in milliseconds.
	Interval, Phase int64
	// Summaries is 0 for a graph. Otherwise Expression has the matchers of a selector.
	Summaries summary.Kind
}

// owner identifies the entries that are evicted in the order of their age. A tenant's summaries and graphs have
// different owners, so that neither can displace all of the others.
type owner struct {
	tenant      tsdb.Key
	isSummaries bool
}

func (k Key) owner() owner { return owner{k.Tenant, k.Summaries != 0} }

const (
	// itemBytes is the memory of an entry without its expression, stamps, result and notes.
	itemBytes = 768
	// maxRanges limits the entries of a key. Dashboards that compare days send one expression for several ranges.
	maxRanges = 16
	// spareShare is the part of its size by which a new entry may exceed its placeholder's estimate.
	spareShare = 8
)

// Cache holds entries within a memory limit. It evicts the oldest entry of the owner that has the most bytes. Each
// query stores a new entry, so that is the least recently used one. It is safe for concurrent use.
type Cache struct {
	limit int64

	mu     sync.Mutex
	items  map[Key][]*list.Element // the newest is first
	owners map[owner]*ownedItems
	stats  Stats
	puts   uint64
}

// Stats are the size of a cache, and the number of entries that it has evicted for space.
type Stats struct{ Bytes, Evictions int64 }

type ownedItems struct {
	byAge list.List // of item; the newest is first
	bytes int64
}

type item struct {
	key   Key
	entry *Entry
	bytes int64
	// put numbers the call of Put that added the item, and putBefore the call for the item that it replaced, or is 0.
	put, putBefore uint64
}

// New returns an empty cache of at most the given number of bytes.
func New(limit int64) *Cache {
	return &Cache{limit: limit, items: map[Key][]*list.Element{}, owners: map[owner]*ownedItems{}}
}

// MaxEntryBytes returns the size of the largest entry, which keeps one query from displacing a whole dashboard.
func (c *Cache) MaxEntryBytes() int64 { return c.limit / 4 }

// Get returns the entries of a key, the newest first.
func (c *Cache) Get(key Key) (entries []*Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, found := range c.items[key] {
		entries = append(entries, found.Value.(item).entry)
	}
	return entries
}

// HasSpaceFor reports whether the summaries that a placeholder stands for should be stored. They may displace the
// entries of larger owners, and the entries of their own owner that no query has used while the selector was queried twice.
// Otherwise rules that need more than the whole cache would evict each other's entries before any is used.
func (c *Cache) HasSpaceFor(key Key, placeholder *Entry) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.IndexFunc(c.items[key], func(e *list.Element) bool { return e.Value.(item).entry == placeholder })
	if i < 0 || placeholder.Wanted > c.MaxEntryBytes() {
		return false
	}
	wanted := placeholder.Wanted
	own := c.owners[key.owner()]
	since := c.items[key][i].Value.(item).putBefore
	var unused int64
	for e := own.byAge.Back(); e.Value.(item).put < since && unused < 2*wanted; e = e.Prev() {
		unused += e.Value.(item).bytes
	}
	space := c.limit - c.stats.Bytes + unused
	for _, other := range c.owners {
		if other != own {
			space += max(other.bytes-(own.bytes-unused+wanted), 0)
		}
	}
	return space >= wanted+wanted/spareShare
}

// Put adds an entry, unless it is too large, and removes the entries that it replaces.
func (c *Cache) Put(key Key, e *Entry) {
	bytes := itemBytes + int64(len(key.Expression)+len(key.Sources)) + e.ResultBytes + e.Notes.Bytes()
	for _, input := range e.Inputs {
		bytes += StampBytes * int64(cap(input.stamps))
	}
	if bytes > c.MaxEntryBytes() {
		if e.Summaries != nil { // the placeholder keeps later queries from fetching stamps in vain
			c.Put(key, &Entry{Steps: e.Steps, Lag: e.Lag, Wanted: bytes})
		}
		return
	}
	key.Expression = strings.Clone(key.Expression) // it may be a substring of a large request
	c.mu.Lock()
	defer c.mu.Unlock()
	c.puts++
	added := item{key: key, entry: e, bytes: bytes, put: c.puts}
	added.putBefore = c.removeFunc(key, e.replaces)
	if ranges := c.items[key]; len(ranges) == maxRanges {
		c.remove(mostCovered(ranges, e))
	}
	if c.owners[key.owner()] == nil {
		c.owners[key.owner()] = &ownedItems{}
	}
	own := c.owners[key.owner()]
	c.items[key] = slices.Insert(c.items[key], 0, own.byAge.PushFront(added))
	own.bytes += bytes
	c.stats.Bytes += bytes
	for c.stats.Bytes > c.limit {
		largest := own
		for _, t := range c.owners {
			if t.bytes > largest.bytes {
				largest = t
			}
		}
		c.remove(largest.byAge.Back())
		c.stats.Evictions++
	}
}

// mostCovered returns the element of whose steps e has the largest share, or else the oldest.
func mostCovered(ranges []*list.Element, e *Entry) (found *list.Element) {
	most := 0.0
	for _, element := range ranges {
		steps := element.Value.(item).entry.Steps
		if share := float64(steps.Overlap(e.Steps)) / float64(steps.Count); share >= most {
			found, most = element, share
		}
	}
	return found
}

// Delete removes an entry of a key, if it is still there.
func (c *Cache) Delete(key Key, e *Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeFunc(key, func(old *Entry) bool { return old == e })
}

// DeleteReplaced removes the entries that Put would replace with e.
func (c *Cache) DeleteReplaced(key Key, e *Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeFunc(key, e.replaces)
}

// removeFunc returns the largest item.put that it has removed, or 0. It requires c.mu to be held.
func (c *Cache) removeFunc(key Key, matches func(*Entry) bool) (newest uint64) {
	for _, found := range slices.Clone(c.items[key]) {
		if old := found.Value.(item); matches(old.entry) {
			newest = max(newest, old.put)
			c.remove(found)
		}
	}
	return newest
}

// remove requires c.mu to be held.
func (c *Cache) remove(found *list.Element) {
	old := found.Value.(item)
	own := c.owners[old.key.owner()]
	own.byAge.Remove(found)
	own.bytes -= old.bytes
	c.stats.Bytes -= old.bytes
	if own.bytes == 0 {
		delete(c.owners, old.key.owner())
	}
	c.items[old.key] = slices.DeleteFunc(c.items[old.key], func(e *list.Element) bool { return e == found })
	if len(c.items[old.key]) == 0 {
		delete(c.items, old.key)
	}
}

// Clear removes all entries.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.items)
	clear(c.owners)
	c.stats.Bytes = 0
}

// Stats returns the cache's current statistics.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}
