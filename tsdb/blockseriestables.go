package tsdb

import (
	"context"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
	"github.com/muster-metrics/muster/tsdb/seriestable"
)

const (
	// seriesPerLookup is the number of series by which each lookup extends an incomplete table. That takes a few
	// times as long as the lookup itself takes without the table.
	seriesPerLookup = 64
	// startRatio limits tables to the blocks that are searched often. A table is started after one lookup per
	// startRatio series of the block.
	startRatio = 1024
	// The tables of a node may use baseTableBytes, and tableBytesPerSeries for each head series. That is enough
	// for ten blocks of all series. Further blocks are searched through their postings.
	baseTableBytes      = 16 << 20
	tableBytesPerSeries = 192
	// minTableBytes is the least that a table counts for, which bounds the number of memory maps.
	minTableBytes = 32 << 10
)

// seriesTables holds the tables of the blocks in which late samples have been looked up in the last minute.
type seriesTables struct {
	limits *oslimit.Limits
	bytes  atomic.Int64

	mu     sync.Mutex
	blocks map[string]*searchedBlock // by directory; a block is absent while it is being searched
}

// searchedBlock is an entry of seriesTables.
type searchedBlock struct {
	table      *seriestable.Table // may be nil
	lookups    int                // number of lookups without a table
	mint, maxt int64              // bounds of the samples, which can be much narrower than in meta.json
	// lastListed is the time of the last search, and lastRead that of the last search within the bounds.
	lastListed, lastRead time.Time
}

// take returns the entry of a block for the caller's sole use, until it calls put.
func (c *seriesTables) take(dir string) *searchedBlock {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.blocks[dir]
	delete(c.blocks, dir)
	if b == nil {
		b = &searchedBlock{mint: math.MinInt64, maxt: math.MaxInt64}
	}
	b.lastListed = time.Now()
	return b
}

func (c *seriesTables) put(dir string, b *searchedBlock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if other := c.blocks[dir]; other != nil { // an abandoned engine was still searching the block
		c.closeTable(other)
	}
	c.blocks[dir] = b
}

// prepare continues to build a block's table before the given number of lookups, and reports whether the table is
// complete. It ignores errors: the search through the postings reports a damaged block.
func (c *seriesTables) prepare(ctx context.Context, b *searchedBlock, block *promtsdb.Block, lookups int, headSeries int64) bool {
	b.lastRead = time.Now()
	if b.table == nil {
		b.lookups += lookups
		series := block.Meta().Stats.NumSeries
		if uint64(b.lookups*startRatio) < series || c.bytes.Load() >= baseTableBytes+tableBytesPerSeries*headSeries {
			return false
		}
		b.lookups = 0
		table, err := seriestable.Open(filepath.Join(block.Dir(), blockdir.IndexName), int(series))
		if err != nil {
			return false
		}
		b.table = table
		c.limits.Add(1)
		c.bytes.Add(max(table.Bytes(), minTableBytes))
	}
	if !b.table.Complete && extendTable(ctx, b.table, block, lookups*seriesPerLookup) != nil {
		c.closeTable(b)
		return false
	}
	if b.table.Complete {
		b.mint, b.maxt = b.table.MinTime, b.table.MaxTime
	}
	return b.table.Complete
}

func extendTable(ctx context.Context, table *seriestable.Table, block *promtsdb.Block, series int) error {
	ix, err := block.Index()
	if err != nil {
		return err
	}
	defer ix.Close()
	all, err := ix.Postings(ctx, "", "")
	if err != nil {
		return err
	}
	return table.Extend(all, series)
}

func (c *seriesTables) closeTable(b *searchedBlock) {
	if b.table == nil {
		return
	}
	c.limits.Add(-1)
	c.bytes.Add(-max(b.table.Bytes(), minTableBytes))
	b.table.Close()
	b.table = nil
}

// drop closes the table of a block that is being deleted, whose disk space it would occupy.
func (c *seriesTables) drop(dir string) { c.closeTable(c.take(dir)) }

// dropIdle closes the tables and forgets the blocks that have not been used after the given time.
func (c *seriesTables) dropIdle(since time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for dir, b := range c.blocks {
		if b.lastRead.After(since) {
			continue
		}
		c.closeTable(b)
		if !b.lastListed.After(since) {
			delete(c.blocks, dir)
		}
	}
}
