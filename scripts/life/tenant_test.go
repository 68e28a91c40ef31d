package life

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/golang/snappy"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	// steadySeries is the number of series that get a sample in every scrape. The first
	// histogramSeries of them are native histograms.
	steadySeries, histogramSeries = 14, 3
	// lateSeries is the number of test series that get out-of-order samples in addition to their
	// regular scrapes.
	lateSeries = 6
	// maxLateness is the greatest age of a late sample when it is first sent.
	maxLateness = 6 * time.Hour
	// maxSampleAge is the age up to which the manual guarantees that a sample within the retention
	// is accepted.
	maxSampleAge = day
	// scrapesPerRequest limits the size of a request when sending a backlog.
	scrapesPerRequest = 24
)

// scrape records one simulated scrape that the test sends: a set of series that each have
// one sample at the same timestamp.
type scrape struct {
	at     int64
	acked  int64 // time of the acknowledgement; if 0, the samples may or may not be stored
	late   bool
	copies int8 // replicas that the samples must have
	// atRisk is true if a power cut or an accepted loss may have destroyed the samples. Only complete
	// results must still contain them.
	atRisk bool
	// imported is true if the samples are only in the bucket. The import's end is their acknowledgement.
	imported bool
	// first and count select a range of series IDs instead of the usual series, unless count is 0.
	first, count int32
}

// series returns the IDs of the scrape's series. To simulate churn, two of them are
// replaced every hour.
func (s scrape) series() []int {
	count := cmp.Or(s.count, steadySeries)
	ids := make([]int, count, count+2)
	for i := range ids {
		ids[i] = int(s.first) + i
	}
	if s.count > 0 {
		return ids
	}
	if s.late {
		return ids[:lateSeries]
	}
	hour := int(s.at / time.Hour.Milliseconds())
	return append(ids, 2*hour, 2*hour+1)
}

// tenant simulates a tenant's sender. Like Prometheus, it queues samples until they are
// acknowledged. It also keeps a ledger, a record of all samples sent, to check the cluster against.
type tenant struct {
	cluster  *cluster
	name     string
	ring     string
	shards   string
	salt     int64 // added to each value, so that no two tenants send the same values
	created  time.Time
	unsynced bool  // whether the tenant has durability: write
	fixed    int32 // if not 0, the number of series; the tenant then has neither churn nor late samples
	stop     func()
	wake     chan struct{} // makes the sender send its queue before the next scrape
	// inherited holds the sources of the blocks that deleted tenants of the same name have left in the bucket.
	inherited map[ulid.ULID]bool
	rules     *ruleWatch // nil if the tenant has no rules

	mu        sync.Mutex
	imported  []scrape          // the part of the ledger that is never sent
	uploads   map[ulid.ULID]int // number of samples in each block that checkUploads has read
	ledger    []scrape
	deletions []*deletion
	list      retentionList // the series_retention; its label is "" without one
	next      int           // index in the ledger field of the first scrape that still has to be sent
	copies    int8
	moved     bool // whether the tenant has ever changed its ring
	// retention is the tenant's current retention. The shorter field is a pending,
	// reduced retention that takes effect at the time shorterAt, which is zero if no change is
	// pending.
	retention, shorter time.Duration
	shorterAt          time.Time
	expired            time.Time // samples up to this time may have been deleted by retention
	lostUntil          time.Time // end of the last data loss that the operator accepted; queries up to this time return a warning
	cutUntil           time.Time // the same for the last power cut that may cause a warning
	lastCut            time.Time // like cutUntil, regardless of the durability
}

// value returns the expected value of a float sample, or the observation count of a histogram.
func (t *tenant) value(series int, at int64) int64 {
	return at - testkit.Epoch.Add(-day).UnixMilli() + int64(series) + t.salt
}

func (t *tenant) histogram(series int, at int64) *histogram.FloatHistogram {
	v := float64(t.value(series, at))
	return &histogram.FloatHistogram{Count: v, Sum: v / 2, PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []float64{v - 7, 7}}
}

// createTenant creates a tenant and starts its sender.
func (c *cluster) createTenant(name, ring, shards string, retention time.Duration) *tenant {
	t := &tenant{name: name, ring: ring, shards: shards, retention: retention, unsynced: name == unsyncedTenant}
	c.create(t, len(c.tenants))
	if c.ruleInterval > 0 {
		c.addRules(t)
	}
	return t
}

// unsyncedTenant is the only tenant with durability: write. All others have the default.
const unsyncedTenant = "moved"

// create creates a tenant, inserts it into c.tenants at the given index and starts its sender.
func (c *cluster) create(t *tenant, index int, flags ...string) {
	if t.unsynced {
		flags = append(flags, "--durability", "write")
	}
	c.operate(append([]string{"tenant", "create", t.name, "--retention", t.retention.String(), "--shards", t.shards}, flags...)...)
	t.cluster, t.copies, t.salt, t.created, t.wake = c, c.factors[t.ring], int64(c.notes), time.Now(), make(chan struct{}, 1)
	t.lostUntil, t.inherited = c.unknownUntil, c.sourcesInBucket(t.name)
	t.uploads = map[ulid.ULID]int{}
	t.start()
	c.locked(func() { c.tenants = slices.Insert(c.tenants, index, t) })
}

// createTemporary creates a tenant for one action, which must call purge. The name begins with the
// ring's name, and the other tenants keep their positions at both ends of c.tenants.
func (c *cluster) createTemporary(t *tenant, flags ...string) *tenant {
	t.name, t.retention = t.ring+"_"+strconv.Itoa(c.notes), cmp.Or(t.retention, longestRetention)
	c.create(t, len(c.tenants)-1, flags...)
	return t
}

// purge deletes a tenant without the deletion delay.
func (c *cluster) purge(t *tenant) {
	t.stop()
	c.locked(func() { c.tenants = slices.DeleteFunc(c.tenants, func(u *tenant) bool { return u == t }) })
	c.operate("tenant", "delete", t.name, "--now")
}

// sendNewSeries queues one sample of each given age for series that the tenant has never sent, and
// wakes the sender. It returns the last of these scrapes.
func (t *tenant) sendNewSeries(ages ...time.Duration) (s scrape) {
	const firstID, count = 1 << 24, 8 // above the IDs that change every hour
	t.change(func() {
		first := int32(firstID + count*len(t.ledger))
		for _, d := range ages {
			s = scrape{at: time.Now().Add(-d).UnixMilli(), first: first, count: count}
			t.ledger = append(t.ledger, s)
		}
	})
	select {
	case t.wake <- struct{}{}:
	default:
	}
	return s
}

// start starts the tenant's sender and audits. Every sixth scrape is followed by a batch of late samples.
func (t *tenant) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.stop = func() { cancel(); running.Wait() }
	if t.rules != nil {
		running.Go(func() { t.auditRules(ctx) })
	}
	running.Go(func() {
		due := time.Now().Truncate(time.Second).Add(time.Second)
		for k := 0; ctx.Err() == nil; {
			t.mu.Lock()
			for ; !due.After(time.Now()); due, k = due.Add(t.cluster.scrape), k+1 {
				t.ledger = append(t.ledger, scrape{at: due.UnixMilli(), count: t.fixed})
				n := len(t.ledger)
				if k%6 == 5 && t.fixed == 0 { // A millisecond offset keeps late timestamps distinct from regular scrapes.
					lateness := time.Duration(n*7919) * time.Second % maxLateness
					t.ledger = append(t.ledger, scrape{at: due.Add(-lateness).UnixMilli() - int64(1+n%999), late: true})
				}
			}
			t.mu.Unlock()
			for t.send(k) {
			}
			select {
			case <-ctx.Done():
			case <-t.wake:
			case <-time.After(time.Until(due)):
			}
		}
	})
}

// send offers the oldest unacknowledged scrapes to each node in turn, and reports whether they were
// removed from the sender's queue.
func (t *tenant) send(turn int) bool {
	t.mu.Lock()
	part := t.ledger[t.next:min(len(t.ledger), t.next+scrapesPerRequest)]
	for i := range part {
		if part[i].copies == 0 || t.copies < part[i].copies {
			part[i].copies = t.copies
		}
	}
	part = slices.Clone(part)
	t.mu.Unlock()
	if len(part) == 0 {
		return false
	}
	body, up := t.request("m", 1, part...), t.cluster.running()
	for attempt := range up {
		n := up[(turn+attempt)%len(up)]
		status, text := t.post(n, body, attempt)
		if status == 0 || status == http.StatusServiceUnavailable {
			t.checkNotRefusedForMemory(n, text)
			continue
		}
		tooOld := max(t.horizon(), time.Now().Add(-maxSampleAge).UnixMilli())
		if status/100 != 2 && (status != http.StatusBadRequest || !slices.ContainsFunc(part, func(s scrape) bool { return s.at <= tooOld })) {
			t.cluster.fail("%s refused valid samples of tenant %s with status %d: %s", n, t.name, status, text)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		part = t.ledger[t.next:][:len(part)]
		for i := range part {
			if status/100 == 2 {
				part[i].acked, part[i].copies = time.Now().UnixMilli(), min(part[i].copies, t.copies)
			}
		}
		t.next += len(part)
		return true
	}
	return false
}

func (t *tenant) post(n *node, body []byte, attempt int) (status int, text string) {
	return fleet.Post(context.Background(), t.cluster.Client, "http://"+n.cfg.Write+"/api/v1/receive", t.name, body, attempt)
}

// request encodes scrapes of a metric. A sign of -1 gives the floats conflicting values.
func (t *tenant) request(metric string, sign float64, part ...scrape) []byte {
	var req prompb.WriteRequest
	for _, s := range part {
		for _, id := range s.series() {
			ts := prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: metric}, {Name: "id", Value: strconv.Itoa(id)}}}
			if id < histogramSeries {
				ts.Histograms = []prompb.Histogram{prompb.FromFloatHistogram(s.at, t.histogram(id, s.at))}
			} else {
				ts.Samples = []prompb.Sample{{Timestamp: s.at, Value: sign * float64(t.value(id, s.at))}}
			}
			req.Timeseries = append(req.Timeseries, ts)
		}
	}
	raw, _ := req.Marshal()
	return snappy.Encode(nil, raw)
}

// horizon returns the time up to which the tenant's samples may have been deleted by retention, in
// Unix milliseconds.
func (t *tenant) horizon() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.shorterAt.IsZero() && !time.Now().Before(t.shorterAt) {
		t.retention, t.shorterAt = t.shorter, time.Time{}
	}
	if at := time.Now().Add(time.Minute - t.retention); at.After(t.expired) {
		t.expired = at
	}
	return t.expired.UnixMilli()
}

// setRetention changes the retention. A shorter retention takes effect after deletionDelay, unless
// a longer one is set first.
func (t *tenant) setRetention(d time.Duration) {
	shorter := false
	t.change(func() {
		if shorter = d < t.retention; shorter {
			t.shorter, t.shorterAt = d, time.Now().Add(deletionDelay)
		}
	})
	t.cluster.operate("tenant", "set", t.name, "--retention", d.String())
	if !shorter {
		t.horizon()
		t.change(func() { t.retention, t.shorterAt = d, time.Time{} })
	}
}

func (t *tenant) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}
