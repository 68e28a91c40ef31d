package resultcache

import (
	"container/list"
	"strings"
	"sync"
	"time"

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
}

// itemBytes is the memory of an entry without its expression, stamps and result.
const itemBytes = 768

// Cache holds entries within a memory limit. It evicts the least recently used entry of the tenant that has the most
// bytes. It is safe for concurrent use.
type Cache struct {
	limit int64

	mu      sync.Mutex
	items   map[Key]*list.Element
	tenants map[tsdb.Key]*tenantItems
	stats   Stats
}

// Stats are the size of a cache, and the number of entries that it has evicted for space.
type Stats struct{ Bytes, Evictions int64 }

type tenantItems struct {
	byUse list.List // of item; the most recently used is first
	bytes int64
}

type item struct {
	key   Key
	entry *Entry
	bytes int64
}

// New returns an empty cache of at most the given number of bytes.
func New(limit int64) *Cache {
	return &Cache{limit: limit, items: map[Key]*list.Element{}, tenants: map[tsdb.Key]*tenantItems{}}
}

// MaxEntryBytes returns the size of the largest entry, which keeps one query from displacing a whole dashboard.
func (c *Cache) MaxEntryBytes() int64 { return c.limit / 4 }

// Get returns the entry of a key, or nil.
func (c *Cache) Get(key Key) *Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	found := c.items[key]
	if found == nil {
		return nil
	}
	c.tenants[key.Tenant].byUse.MoveToFront(found)
	return found.Value.(item).entry
}

// Put replaces the entry of a key, unless the new entry is too large.
func (c *Cache) Put(key Key, e *Entry) {
	bytes := itemBytes + int64(len(key.Expression)+len(key.Sources)) + e.ResultBytes
	for _, input := range e.Inputs {
		bytes += StampBytes * int64(cap(input.stamps))
	}
	if bytes > c.MaxEntryBytes() {
		return
	}
	key.Expression = strings.Clone(key.Expression) // it may be a substring of a large request
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(key)
	if c.tenants[key.Tenant] == nil {
		c.tenants[key.Tenant] = &tenantItems{}
	}
	own := c.tenants[key.Tenant]
	c.items[key] = own.byUse.PushFront(item{key, e, bytes})
	own.bytes += bytes
	c.stats.Bytes += bytes
	for c.stats.Bytes > c.limit {
		largest := own
		for _, t := range c.tenants {
			if t.bytes > largest.bytes {
				largest = t
			}
		}
		c.remove(largest.byUse.Back().Value.(item).key)
		c.stats.Evictions++
	}
}

// Delete removes the entry of a key, if there is one.
func (c *Cache) Delete(key Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(key)
}

// remove requires c.mu to be held.
func (c *Cache) remove(key Key) {
	found := c.items[key]
	if found == nil {
		return
	}
	own := c.tenants[key.Tenant]
	bytes := own.byUse.Remove(found).(item).bytes
	own.bytes -= bytes
	c.stats.Bytes -= bytes
	delete(c.items, key)
	if own.bytes == 0 {
		delete(c.tenants, key.Tenant)
	}
}

// Clear removes all entries.
func (c *Cache) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.items)
	clear(c.tenants)
	c.stats.Bytes = 0
}

// Stats returns the cache's current statistics.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}
