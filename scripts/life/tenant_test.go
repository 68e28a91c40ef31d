package life

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/golang/snappy"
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

// The scrape type records one simulated scrape that the test sends: a set of series that each have
// one sample at the same timestamp.
type scrape struct {
	at     int64
	acked  int64 // time of the acknowledgement; if 0, the samples may or may not be stored
	late   bool
	copies int8 // replication factor at the time of the write
}

// The series method returns the IDs of the scrape's series. To simulate churn, two of them are
// replaced every hour.
func (s scrape) series() []int {
	ids := make([]int, steadySeries, steadySeries+2)
	for i := range ids {
		ids[i] = i
	}
	if s.late {
		return ids[:lateSeries]
	}
	hour := int(s.at / time.Hour.Milliseconds())
	return append(ids, 2*hour, 2*hour+1)
}

// The tenant type simulates a tenant's sender. Like Prometheus, it queues samples until they are
// acknowledged. It also keeps a ledger, a record of all samples sent, to check the cluster against.
type tenant struct {
	cluster *cluster
	name    string
	ring    string
	shards  string
	salt    int64 // added to each value, so that no two tenants send the same values
	created time.Time
	stop    func()

	mu     sync.Mutex
	ledger []scrape
	next   int // index in the ledger field of the first scrape that still has to be sent
	copies int8
	// The retention field is the tenant's current retention. The shorter field is a pending,
	// reduced retention that takes effect at the time shorterAt, which is zero if no change is
	// pending.
	retention, shorter time.Duration
	shorterAt          time.Time
	expired            time.Time // samples up to this time may have been deleted by retention
	lostUntil          time.Time // end of the last data loss that the operator accepted; queries up to this time return a warning
}

// replicationFactors maps each ring's name to its replication factor.
var replicationFactors = map[string]int8{"default": 3, "pair": 2}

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
	c.operate("tenant", "create", name, "--retention", retention.String(), "--shards", shards)
	t := &tenant{cluster: c, name: name, ring: ring, shards: shards, copies: replicationFactors[ring], salt: int64(c.notes), retention: retention, created: time.Now()}
	t.start()
	c.locked(func() { c.tenants = append(c.tenants, t) })
	return t
}

// start starts the tenant's sender. Every sixth scrape is followed by a batch of late samples.
func (t *tenant) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.stop = func() { cancel(); running.Wait() }
	running.Go(func() {
		due := time.Now().Truncate(time.Second).Add(time.Second)
		for k := 0; ctx.Err() == nil; {
			t.mu.Lock()
			for ; !due.After(time.Now()); due, k = due.Add(t.cluster.scrape), k+1 {
				t.ledger = append(t.ledger, scrape{at: due.UnixMilli()})
				if n := len(t.ledger); k%6 == 5 { // A millisecond offset keeps late timestamps distinct from regular scrapes.
					lateness := time.Duration(n*7919) * time.Second % maxLateness
					t.ledger = append(t.ledger, scrape{at: due.Add(-lateness).UnixMilli() - int64(1+n%999), late: true})
				}
			}
			t.mu.Unlock()
			for t.send(k) {
			}
			select {
			case <-ctx.Done():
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
	t.mu.Unlock()
	if len(part) == 0 {
		return false
	}
	body, up := t.request(part), t.cluster.running()
	for attempt := range up {
		n := up[(turn+attempt)%len(up)]
		status, text := fleet.Post(context.Background(), t.cluster.Client, "http://"+n.cfg.Write+"/api/v1/receive", t.name, body, attempt)
		if status == 0 || status == http.StatusServiceUnavailable {
			continue
		}
		tooOld := max(t.horizon(), time.Now().Add(-maxSampleAge).UnixMilli())
		if status/100 != 2 && (status != http.StatusBadRequest || !slices.ContainsFunc(part, func(s scrape) bool { return s.at <= tooOld })) {
			t.cluster.fail("%s refused valid samples of tenant %s with status %d: %s", n, t.name, status, text)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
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

func (t *tenant) request(part []scrape) []byte {
	var req prompb.WriteRequest
	for _, s := range part {
		for _, id := range s.series() {
			ts := prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: "m"}, {Name: "id", Value: strconv.Itoa(id)}}}
			if id < histogramSeries {
				ts.Histograms = []prompb.Histogram{prompb.FromFloatHistogram(s.at, t.histogram(id, s.at))}
			} else {
				ts.Samples = []prompb.Sample{{Timestamp: s.at, Value: float64(t.value(id, s.at))}}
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
