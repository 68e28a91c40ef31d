package prom

import (
	"slices"
	"sync"
	"time"
)

const (
	// recordPeriod is the length of a period. Queries compete only within their period and expire
	// together with it, so that an expired query has displaced no query that would still be listed.
	recordPeriod = 10 * time.Minute
	// recordPeriods covers the current period and the hour before it.
	recordPeriods = int(time.Hour/recordPeriod) + 1
	// maxPerKey and maxPerPeriod limit the entries of a period. An entry needs less than 3.5 KiB, so
	// the record stays below 12 MiB.
	maxPerKey    = 5
	maxPerPeriod = 500
)

// querySender identifies who sent a query. All operators are one sender. So are all tenants that do
// not exist, whose IDs a client can invent.
type querySender struct {
	operator    bool
	tenant      string
	incarnation uint64
	token       string // see Caller.Token
}

type recordKey struct {
	sender  querySender
	ranking ranking
}

// queryRecord holds this node's recent expensive and failed queries. The zero value is empty.
type queryRecord struct {
	mu      sync.Mutex
	periods [recordPeriods]recordedPeriod // ring buffer
}

type recordedPeriod struct {
	start   time.Time
	lists   map[recordKey][]*FinishedQuery // each in the order of its ranking
	entries int
}

// add records a query, unless the sender's list is full of queries that rank before it.
func (r *queryRecord) add(key recordKey, q FinishedQuery) {
	start := q.Finished.Truncate(recordPeriod)
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.periods[uint64(start.UnixNano())/uint64(recordPeriod)%uint64(recordPeriods)]
	if !p.start.Equal(start) {
		*p = recordedPeriod{start: start, lists: map[recordKey][]*FinishedQuery{}}
	}
	list := p.lists[key]
	place, _ := slices.BinarySearchFunc(list, &q, func(a, b *FinishedQuery) int { return key.ranking.compare(*a, *b) })
	list = slices.Insert(list, place, &q)
	p.lists[key] = list
	p.entries++
	if len(list) > maxPerKey || p.entries > maxPerPeriod {
		p.dropLast(p.donor(key))
	}
}

// donor returns the list that loses an entry after the given list has grown. Only a list's first
// entry takes space from another list, and it never empties that list.
func (p *recordedPeriod) donor(grown recordKey) recordKey {
	if len(p.lists[grown]) > 1 {
		return grown
	}
	longest := grown
	length := 1
	for key, list := range p.lists {
		if len(list) > length {
			longest = key
			length = len(list)
		}
	}
	return longest
}

func (p *recordedPeriod) dropLast(key recordKey) {
	p.entries--
	list := p.lists[key]
	if len(list) == 1 {
		delete(p.lists, key)
		return
	}
	p.lists[key] = slices.Delete(list, len(list)-1, len(list))
}

// list returns the visible queries of the periods that overlap the last hour, in no order.
func (r *queryRecord) list(now time.Time, visible func(querySender, FinishedQuery) bool) RecentQueries {
	r.mu.Lock()
	defer r.mu.Unlock()
	var found [rankings][]FinishedQuery
	for _, p := range r.periods {
		if now.Sub(p.start) >= time.Hour+recordPeriod {
			continue
		}
		for key, list := range p.lists {
			for _, q := range list {
				if visible(key.sender, *q) {
					found[key.ranking] = append(found[key.ranking], *q)
				}
			}
		}
	}
	return RecentQueries{Slowest: found[rankSlowest], Largest: found[rankLargest], Failed: found[rankFailed]}
}
