// Package metricmeta stores the metadata (type, help and unit) of a tenant's metric families. A
// description is one distinct set of metadata for a family.
package metricmeta

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// Metadata describes a metric family. Type is counter, gauge, histogram, gaugehistogram,
// summary, info, stateset or unknown.
type Metadata struct {
	Family, Type, Help, Unit string
}

// isRecord reports whether the entry is a record of a shared sender, as package splitmeta defines it. Records count only
// toward the catalog's size in bytes, and expire because each new token has its own.
func (m Metadata) isRecord() bool { return strings.HasPrefix(m.Family, "\x00") }

// cost returns the approximate memory usage of the entry, in bytes.
func (m Metadata) cost() int { return len(m.Family) + len(m.Help) + len(m.Unit) + 128 }

const (
	maxDescriptions = 20_000         // maximum number of metadata entries per tenant
	maxCatalogBytes = 16 << 20       // maximum size of a tenant's metadata in memory
	maxVariants     = 8              // maximum number of metadata entries per metric family
	refreshAfter    = 6 * time.Hour  // time after which metadata that senders keep resending is written to the file again
	variantExpiry   = 24 * time.Hour // a metadata entry is no longer listed once its metric family has an entry this much newer
	recordExpiry    = 24 * time.Hour // time after which a record is removed unless it has been received again
)

// description is a metadata entry with the time at which it was last received.
type description struct {
	Metadata
	seen int64 // time at which the entry was last received, in Unix milliseconds
}

// A Catalog holds the metadata of a tenant's metric families, in memory and in its own append-only
// file. The TSDB stores metadata only per series and has no API to query it.
type Catalog struct {
	now func() time.Time
	log *slog.Logger

	mu       sync.Mutex
	families map[string][]description
	count    int   // number of entries, without records
	pruned   int64 // time of the last removal of expired records, in Unix milliseconds
	bytes    int
	file     catalogFile
	dirty    bool // whether the file was written since the last fsync
}

// Open loads the metadata file in dir, up to the first corrupt record.
func Open(dir string, now func() time.Time, log *slog.Logger) (*Catalog, error) {
	c := &Catalog{now: now, log: log, families: map[string][]description{}, file: catalogFileIn(dir)}
	whole, err := c.file.read(func(d description) { c.add(d) })
	if err != nil {
		return nil, err
	}
	if !whole {
		log.Warn("metadata file is corrupt, later entries are missing until senders resend them", "entries", c.count)
	}
	c.evict()
	return c, nil
}

// add stores a metadata entry in memory and reports whether it must also be written to the file.
func (c *Catalog) add(d description) bool {
	list := c.families[d.Family]
	if k := slices.IndexFunc(list, func(o description) bool { return o.Metadata == d.Metadata }); k >= 0 {
		old := list[k].seen
		if d.seen-old < refreshAfter.Milliseconds() {
			return false
		}
		list[k].seen = d.seen
		return true
	}
	if len(list) >= maxVariants {
		c.remove(slices.MinFunc(list, func(a, b description) int { return cmp.Compare(a.seen, b.seen) }))
		list = c.families[d.Family]
	}
	c.families[d.Family] = append(list, d)
	if !d.isRecord() {
		c.count++
	}
	c.bytes += d.cost()
	return true
}

func (c *Catalog) remove(d description) {
	list := slices.DeleteFunc(c.families[d.Family], func(o description) bool { return o.Metadata == d.Metadata })
	if !d.isRecord() {
		c.count--
	}
	c.bytes -= d.cost()
	if len(list) == 0 {
		delete(c.families, d.Family)
		return
	}
	c.families[d.Family] = list
}

// prune removes the expired records, at most once per hour.
func (c *Catalog) prune() {
	now := c.now().UnixMilli()
	if now-c.pruned < time.Hour.Milliseconds() {
		return
	}
	c.pruned = now
	var expired []description
	for _, list := range c.families {
		for _, d := range list {
			if d.isRecord() && now-d.seen >= recordExpiry.Milliseconds() {
				expired = append(expired, d)
			}
		}
	}
	for _, d := range expired {
		c.remove(d)
	}
}

// evict removes the least recently received entries if the catalog exceeds its limits. It removes the tenant's own
// metadata only if that metadata alone exceeds a limit. It frees an extra eighth of a limit, so that evictions are rare.
func (c *Catalog) evict() {
	if c.isWithinLimits() {
		return
	}
	all := oldestFirst(c.families)
	if c.bytes > maxCatalogBytes {
		for _, d := range all {
			if d.isRecord() && c.bytes > maxCatalogBytes*7/8 {
				c.remove(d)
			}
		}
	}
	if c.isWithinLimits() {
		return
	}
	isTooLarge := c.bytes > maxCatalogBytes
	for _, d := range all {
		if !d.isRecord() && (c.count > maxDescriptions*7/8 || isTooLarge && c.bytes > maxCatalogBytes*7/8) {
			c.remove(d)
		}
	}
}

func (c *Catalog) isWithinLimits() bool {
	return c.count <= maxDescriptions && c.bytes <= maxCatalogBytes
}

// Write stores metadata entries and appends the new entries to the file. After an error they exist
// only in memory, and the next call rewrites the file.
func (c *Catalog) Write(all []Metadata) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now().UnixMilli()
	var lines []byte
	for _, m := range all {
		if d := (description{m, now}); c.add(d) {
			lines = appendDescription(lines, d)
		}
	}
	c.prune()
	c.evict()
	if len(lines) == 0 && (c.file.size > 0 || len(c.families) == 0) {
		return nil
	}
	c.dirty = true
	if c.file.tooLarge(len(lines), c.bytes) {
		return c.file.rewrite(oldestFirst(c.families))
	}
	return c.file.append(lines)
}

// List returns the sorted metadata entries, except for entries superseded by a much newer entry of
// the same family.
func (c *Catalog) List() []Metadata {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.prune()
	out := make([]Metadata, 0, c.count)
	for _, list := range c.families {
		newest := int64(0)
		for _, d := range list {
			newest = max(newest, d.seen)
		}
		for _, d := range list {
			if newest-d.seen < variantExpiry.Milliseconds() {
				out = append(out, d.Metadata)
			}
		}
	}
	slices.SortFunc(out, compareMetadata)
	return out
}

// Sync fsyncs the metadata file if it has changed since the last call.
func (c *Catalog) Sync() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.dirty {
		return nil
	}
	if err := c.file.sync(); err != nil {
		return err
	}
	c.dirty = false
	return nil
}

// oldestFirst returns all metadata entries, sorted by the time at which they were last received.
func oldestFirst(families map[string][]description) []description {
	var all []description
	for _, list := range families {
		all = append(all, list...)
	}
	slices.SortFunc(all, func(a, b description) int {
		return cmp.Or(cmp.Compare(a.seen, b.seen), compareMetadata(a.Metadata, b.Metadata))
	})
	return all
}

func compareMetadata(a, b Metadata) int {
	return cmp.Or(cmp.Compare(a.Family, b.Family), cmp.Compare(a.Type, b.Type), cmp.Compare(a.Help, b.Help), cmp.Compare(a.Unit, b.Unit))
}
