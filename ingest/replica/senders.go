package replica

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// senderLog records the periods for which this node has stored samples from each HA sender. It is
// kept only in memory; for periods that it has forgotten, the replica reads the stored samples
// (storedcoverage.go).
type senderLog struct {
	mu      sync.Mutex
	tenants map[tenantKey]*tenantCoverage
}

type tenantKey struct {
	id          string
	incarnation uint64
}

type tenantCoverage struct {
	mu       sync.Mutex
	table    coverageTable
	standbys standbyLog
	swept    time.Time
	began    int64 // when tracking started, in Unix milliseconds
	// likelyInterval is the scrape interval of the most recently queried series whose interval is
	// known.
	likelyInterval int64
}

// lock returns the HA deduplication state of a share's tenant, locked. The caller must unlock it.
func (l *senderLog) lock(s *peerpb.Share) *tenantCoverage {
	key := tenantKey{s.Tenant, s.Incarnation}
	l.mu.Lock()
	c := l.tenants[key]
	if c == nil {
		c = &tenantCoverage{table: newCoverageTable(), standbys: standbyLog{}, began: time.Now().UnixMilli()}
		l.tenants[key] = c
	}
	l.mu.Unlock()
	c.mu.Lock()
	return c
}

// senderOf returns the HA sender ID of a share's nth series, or 0 if it has none.
func senderOf(s *peerpb.Share, n int) uint32 {
	if len(s.Senders) == 1 {
		return s.Senders[0]
	}
	if n < len(s.Senders) {
		return s.Senders[n]
	}
	return 0
}

// sentSamples lists the samples, exemplars and metadata entries of a share with their HA senders,
// in the same order as the share's outcomes.
type sentSamples []sentSample

type sentSample struct {
	hash   uint64
	t      int64
	sender uint32 // HA sender ID; 0 for other senders and for items that are not samples
	stale  bool
}

var sentLists = sync.Pool{New: func() any { return new(sentSamples) }}

// samplesOf lists the samples of a share in a pooled slice. It is called before the append to the
// TSDB, which evicts the share's bytes from the CPU cache.
func samplesOf(s *peerpb.Share) *sentSamples {
	pooled := sentLists.Get().(*sentSamples)
	list := (*pooled)[:0]
	r := wire.NewReader(s.Frames)
	for n := 0; r.Next(); n++ {
		sender, kind := senderOf(s, n), r.Kind()
		if kind > wire.Histograms {
			sender = 0
		}
		for range r.Samples() {
			t, stale := r.Scrape()
			list = append(list, sentSample{r.Hash(), t, sender, stale})
		}
	}
	*pooled = list
	return pooled
}

// note records which HA sender each stored sample of a share came from. It also changes a conflict
// to STORED if another sender of the group wrote that timestamp first, because both senders
// evaluate recording rules at the same times, with different results.
func (l *senderLog) note(s *peerpb.Share, sent sentSamples, out []peerpb.Outcome) {
	c := l.lock(s)
	defer c.mu.Unlock()
	for k := range sent {
		one := &sent[k]
		if one.sender == 0 {
			continue
		}
		if out[k] == peerpb.Outcome_CONFLICT && c.table.find(one.hash).reaches(one.t, one.sender) {
			out[k] = peerpb.Outcome_STORED
		}
		if out[k] == peerpb.Outcome_STORED {
			c.table.add(one.hash).add(one.sender, one.t, one.stale)
		}
	}
}

// sweepInterval is how often the HA deduplication state of ended series is dropped.
const sweepInterval = 30 * time.Minute

// Sweep drops the HA deduplication state of ended series, and of tenants that no longer exist or no
// longer deduplicate.
func (rep *Replica) Sweep(v *view.View, now time.Time) {
	l := &rep.senders
	var kept []*tenantCoverage
	l.mu.Lock()
	for key, c := range l.tenants {
		if t, _ := v.Tenant(key.id); t.HA == nil || t.Incarnation != key.incarnation {
			delete(l.tenants, key)
		} else {
			kept = append(kept, c)
		}
	}
	l.mu.Unlock()
	for _, c := range kept {
		c.mu.Lock()
		if c.swept.IsZero() {
			c.swept = now
		} else if now.Sub(c.swept) >= sweepInterval {
			c.swept = now
			c.table.forget(now.UnixMilli() - coverageAge)
			c.standbys.forget(time.Now().Add(-sweepInterval))
		}
		c.mu.Unlock()
	}
}
