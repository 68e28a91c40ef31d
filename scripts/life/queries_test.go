package life

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// queryInterval is the mean interval between background queries.
const queryInterval = 10 * time.Minute

// queryCounts counts the background queries and how many of their results were compared with the
// ledger.
type queryCounts struct{ all, checked int }

// queryContinuously queries random nodes for random tenants, and fails the test if a result that is
// marked complete differs from the samples that the test wrote.
func (c *cluster) queryContinuously(random *rand.Rand) (stop func() queryCounts) {
	ctx, cancel := context.WithCancel(c.t.Context())
	history := rand.New(rand.NewPCG(*seedFlag, 3))
	graphs := rand.New(rand.NewPCG(*seedFlag, 4))
	lookups := rand.New(rand.NewPCG(*seedFlag, 5))
	var counts queryCounts
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(random.Int64N(int64(2 * queryInterval)))):
			}
			up, tenants := c.running(), c.liveTenants()
			if len(up) == 0 {
				continue
			}
			span := []time.Duration{time.Hour, time.Hour, maxLateness, day}[random.IntN(4)]
			counts.all++
			if tenants[random.IntN(len(tenants))].read(up[random.IntN(len(up))], span) == nil {
				counts.checked++
			}
			watched := tenants[graphs.IntN(len(tenants))]
			watched.refreshGraph(up[0]) // one node, so that its cache is warm
			watched.refreshTotals(up[0])
			lookupEnd := time.Now().Add(-time.Duration(lookups.Int64N(int64(maxLateness))))
			tenants[lookups.IntN(len(tenants))].checkLookups(up[lookups.IntN(len(up))], lookupEnd.Add(-maxLateness), lookupEnd)
			if time.Since(testkit.Epoch) < blockDuration { // The time before the start has only late samples, and no block yet.
				for _, t := range tenants {
					t.checkLookups(up[0], testkit.Epoch.Add(-maxLateness), testkit.Epoch.Add(-time.Second))
				}
			}
			up = slices.DeleteFunc(up, func(n *node) bool { return !c.readsBucket(n) })
			if len(up) > 0 {
				end := time.Now().Add(-time.Duration(history.Int64N(int64(time.Since(testkit.Epoch)))))
				_ = tenants[history.IntN(len(tenants))].queryHistory(up[history.IntN(len(up))], end.Add(-maxLateness), end)
			}
		}
	})
	return func() queryCounts { cancel(); running.Wait(); return counts }
}

// errWarned marks a result that matches the ledger, apart from the samples at risk, and has a
// justified warning about a power cut or an accepted loss.
var errWarned = errors.New("the result has a warning")

// read is like query, but also accepts a result with a justified warning.
func (t *tenant) read(n *node, span time.Duration) error {
	if err := t.query(n, span); !errors.Is(err, errWarned) {
		return err
	}
	return nil
}

// readAll reads every tenant's last day once and compares a fold, so that a wrong result fails the test.
func (c *cluster) readAll(n *node) {
	for _, t := range c.tenants {
		_ = t.read(n, day)
		t.compareFold(n, sumsQuery, time.Now(), maxLateness)
	}
	c.stopIfFailed()
}

// query is queryPeriod for the given duration up to now. It leaves out the expired times on a node that
// reads the bucket, because they need more than a quorum of the current replicas.
func (t *tenant) query(n *node, span time.Duration) error {
	if t.cluster.readsBucket(n) {
		span = min(span, time.Since(time.UnixMilli(t.horizon())))
	}
	return t.queryPeriod(n, time.Now().Add(-span), time.Now())
}

// bucketWarning matches the warnings that excuse only samples that the members do not have.
var bucketWarning = regexp.MustCompile(`Store Gateway(s' blocks| serves| may not have loaded)|the bucket may have unknown blocks|because a deleted tenant was also named`)

// queryPeriod reads the tenant's raw samples through a node. It returns an error if the result is not
// marked complete, and fails the test if a result marked complete is wrong. A result that warns only of
// dropped blocks must be complete from the time that it names. A node that reads the bucket must also return
// the expired and the imported samples, unless it warns about the bucket.
func (t *tenant) queryPeriod(n *node, begin, end time.Time) error {
	now, readsBucket := time.Now().Truncate(time.Second), t.cluster.readsBucket(n)
	begin, end = begin.Truncate(time.Second), end.Truncate(time.Second)
	form := url.Values{"query": {fmt.Sprintf("m[%ds]", end.Sub(begin)/time.Second)}, "time": {strconv.FormatInt(end.Unix(), 10)}}
	a, err := fleet.Ask(context.Background(), t.cluster.Client, http.MethodGet, "http://"+n.cfg.Write+"/api/v1/query?"+form.Encode(), map[string]string{"THANOS-TENANT": t.name}, nil)
	if err != nil {
		return err
	}
	var answer struct {
		Data     struct{ Result []matrixSeries }
		Warnings []string
	}
	complete := a.Header.Get("Muster-Complete") == "true"
	incomplete := fmt.Errorf("%s returned no complete result for tenant %s: %d %s", n, t.name, a.Status, a.Body[max(len(a.Body)-700, 0):])
	err = json.Unmarshal(a.Body, &answer)
	if !complete && len(answer.Warnings) == 0 {
		return incomplete
	}
	want, expired := expectation{from: begin.UnixMilli(), to: end.UnixMilli(), ackedBefore: now.UnixMilli(), complete: true, hidden: true}, t.horizon()
	if want.imported = readsBucket && t.cluster.readsBucket(n); !want.imported { // The node may have restarted.
		want.from = max(want.from, expired)
	}
	var unproven error
	for _, warning := range answer.Warnings {
		switch dropped := t.excusedBefore(warning); {
		case complete:
		case dropped != 0:
			want.from = max(want.from, dropped-1)
			if readsBucket && begin.Equal(firstTime) {
				unproven = incomplete
			}
		case bucketWarning.MatchString(warning):
			want.from, want.imported, unproven = max(want.from, expired, t.droppedBefore()-1), false, incomplete
		case t.justifies(warning, begin):
			want.complete = false
		default:
			return incomplete
		}
	}
	samples, wrong := t.parse(answer.Data.Result)
	if err = errors.Join(err, wrong); err == nil {
		_, err = t.compare(samples, want)
	}
	if err != nil && t.isLive() {
		t.cluster.fail("a complete result from %s differs from the ledger: %v; warnings: %q", n, err, answer.Warnings)
	}
	if !want.complete && unproven == nil {
		return errors.Join(errWarned, incomplete)
	}
	return unproven
}

// justifies reports whether a power cut or an accepted loss explains a warning for a query that
// begins at the given time.
func (t *tenant) justifies(warning string, begin time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if strings.Contains(warning, "before a power cut") {
		return begin.Before(t.cutUntil)
	}
	if strings.Contains(warning, "lost data or power before the upload") {
		return begin.Before(t.cutUntil) || begin.Before(t.lostUntil)
	}
	return strings.Contains(warning, "accepted their loss") && begin.Before(t.lostUntil) && !t.cluster.accepting.Load()
}

// parse returns the samples in a query result, and checks their values and order.
func (t *tenant) parse(result []matrixSeries) (found, error) {
	samples := found{}
	for _, s := range result {
		id, _ := strconv.Atoi(s.Metric.ID)
		count := len(samples)
		for _, p := range s.Values {
			at := int64(p[0].number*1000 + 0.5)
			samples[point{id, at}] = anyHolder
			if err := t.checkFloat(id, at, p[1].number); err != nil {
				return nil, err
			}
		}
		for _, p := range s.Histograms {
			at, h := int64(p.Timestamp), p.Histogram
			want := t.histogram(id, at)
			samples[point{id, at}] = anyHolder
			if id >= histogramSeries || float64(h.Count) != want.Count || float64(h.Sum) != want.Sum || len(h.Buckets) != 2 || float64(h.Buckets[0].Count) != want.PositiveBuckets[0] {
				return nil, fmt.Errorf("series %d has the wrong histogram %v at %d", id, h, at)
			}
		}
		if len(samples)-count != len(s.Values)+len(s.Histograms) {
			return nil, fmt.Errorf("series %d has a duplicate sample", id)
		}
	}
	return samples, nil
}

// matrixSeries is one series in the result of a range selector.
type matrixSeries struct {
	Metric     struct{ ID string }
	Values     [][2]quotedOrNot
	Histograms []model.SampleHistogramPair
}

// quotedOrNot is a JSON number, with or without quotes. It is much cheaper than model.SamplePair.
type quotedOrNot struct{ number float64 }

func (q *quotedOrNot) UnmarshalJSON(text []byte) (err error) {
	if text[0] == '"' {
		text = text[1 : len(text)-1]
	}
	q.number, err = strconv.ParseFloat(string(text), 64)
	return err
}
