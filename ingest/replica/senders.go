package replica

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// senderLog remembers of which times this node has stored samples of each sender in a group. It is in
// memory only; for times that it has forgotten, the replica reads its stored samples (storedcoverage.go).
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
	began    int64 // Unix milliseconds
	// likelyInterval is the scrape interval of the series that was asked about last, if it is known.
	likelyInterval int64
}

// lock returns the coverage of a share's tenant, which the caller has to unlock.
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

// senderOf returns the sender of a share's nth frame; 0 if it has none.
func senderOf(s *peerpb.Share, n int) uint32 {
	if len(s.Senders) == 1 {
		return s.Senders[0]
	}
	if n < len(s.Senders) {
		return s.Senders[n]
	}
	return 0
}

// sentSamples has an entry for each outcome of a share.
type sentSamples []sentSample

type sentSample struct {
	hash   uint64
	t      int64
	sender uint32 // 0: it is no sample of a group
	stale  bool
}

var sentLists = sync.Pool{New: func() any { return new(sentSamples) }}

// samplesOf lists the samples of a share, in memory from sentLists. It is called before they are stored, which
// drives the frames out of the processor's cache.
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

// note remembers the samples of a share that were stored. A sample counts as stored too if another sender of its
// group was first at its time: rules are evaluated at the same times by both, with other results.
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

// sweepInterval is how often series that have ended are forgotten.
const sweepInterval = 30 * time.Minute

// Sweep forgets what senders have covered in series that have ended, and in tenants that store all copies
// now or are gone.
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
