package ingest

import (
	"context"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/splitmeta"
)

// writtenFilterWords makes a writtenFilter 1 MiB large. With 100,000 records, about 1 in 5,000 is a false positive.
const writtenFilterWords = 1 << 17

// A writtenFilter is a Bloom filter of the splitmeta.Written records that this node has stored in one period of
// metadataCacheTime. A false positive delays a record until the next period, which has another seed.
type writtenFilter struct {
	period int64
	seed   maphash.Seed
	words  [writtenFilterWords]atomic.Uint64
}

// bits returns the word and the three bits that stand for a hash.
func (f *writtenFilter) bits(hash uint64) (word *atomic.Uint64, mask uint64) {
	return &f.words[hash%writtenFilterWords], 1<<(hash>>58) | 1<<(hash>>52&63) | 1<<(hash>>46&63)
}

func (f *writtenFilter) has(hash uint64) bool {
	word, mask := f.bits(hash)
	return word.Load()&mask == mask
}

func (f *writtenFilter) add(hash uint64) {
	word, mask := f.bits(hash)
	word.Or(mask)
}

// writtenCache holds the filter of the current period. It uses no memory without shared senders.
type writtenCache struct{ current atomic.Pointer[writtenFilter] }

func (c *writtenCache) at(now time.Time) *writtenFilter {
	period := now.UnixNano() / int64(metadataCacheTime)
	old := c.current.Load()
	if old == nil || old.period != period {
		c.current.CompareAndSwap(old, &writtenFilter{period: period, seed: maphash.MakeSeed()})
	}
	return c.current.Load()
}

// recordWritten stores in each tenant the names of the metrics that a shared sender has written to it. A record that
// is skipped, misses its quorum or is lost in a crash is stored with later samples of the metric.
func (i *Ingester) recordWritten(ctx context.Context, from splitmeta.Sender, split *relabel.Split, parts []*tenantPart) {
	filter := i.written.at(i.cfg.Now())
	for k, p := range parts {
		// The metadata of a sender without a token is its own tenant's plain metadata.
		p.isRecorded = p.Result != nil && p.Result.Stored > 0 && (k > 0 || from.Token != "")
		p.salt = maphash.Comparable(filter.seed, writtenKey{from, p.Tenant, max(p.tenant.Incarnation, p.tenant.Routed)})
	}
	anyNew := false
	split.EachMetric(func(k int, name []byte) {
		p := parts[k]
		if !p.isRecorded {
			return
		}
		hash := maphash.Bytes(filter.seed, name) ^ p.salt
		if filter.has(hash) {
			return
		}
		if p.newMetrics == nil {
			p.newMetrics = map[uint64][]byte{}
		}
		p.newMetrics[hash] = name
		anyNew = true
	})
	if anyNew {
		i.storeWritten(ctx, from, filter, parts)
	}
}

// writtenKey holds the facts that identify a record besides the metric name.
type writtenKey struct {
	from     splitmeta.Sender
	tenant   string
	revision uint64 // changes when the tenant is recreated or assigned to another ring
}

// storeWritten starts a background write of each part's new records. It waits for at most recordWait, so that a read
// after the response normally finds the records.
func (i *Ingester) storeWritten(ctx context.Context, from splitmeta.Sender, filter *writtenFilter, parts []*tenantPart) {
	v := i.fence.WriteView()
	var awaited []<-chan struct{}
	for _, p := range parts {
		t, known := v.Tenant(p.Tenant)
		if len(p.newMetrics) == 0 || !known || t.Incarnation != p.tenant.Incarnation || i.records.isPaused(p.Tenant) {
			continue
		}
		d, hashes := encodeWritten(from, p.newMetrics)
		request := quorum.Request{ID: p.Tenant, Tenant: t, View: v}
		done := i.records.start(p.Tenant, 2*len(d.Frames)+len(hashes)*recordOverheadBytes, func() bool {
			if !i.writeRecords(request, d) {
				return false
			}
			for _, hash := range hashes {
				filter.add(hash)
			}
			return true
		})
		if done != nil {
			awaited = append(awaited, done)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, recordWait)
	defer cancel()
	for _, done := range awaited {
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
	}
}

// encodeWritten copies metric names into about maxRecordWriteBytes of records at most, and returns the names' hashes.
func encodeWritten(from splitmeta.Sender, names map[uint64][]byte) (d wire.Descriptions, hashes []uint64) {
	for hash, name := range names {
		if len(d.Frames) >= maxRecordWriteBytes {
			break
		}
		d.AddWritten(from, name)
		hashes = append(hashes, hash)
	}
	return d, hashes
}

// writeRecords sends records to the replicas of the request's tenant, and reports whether they need no retry.
func (i *Ingester) writeRecords(r quorum.Request, d wire.Descriptions) bool {
	if len(d.Series) == 0 {
		return true
	}
	r.Frames = pool.Get(len(d.Frames))
	defer r.Frames.Release()
	r.Frames.B = append(r.Frames.B, d.Frames...)
	r.Batch = &wire.Batch{Frames: r.Frames.B, Series: d.Series, Samples: len(d.Series)}
	return i.writer.Write(i.life, r).Deferred == 0
}
