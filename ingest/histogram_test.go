package ingest

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// histogramsOf returns a request of n series. Every third series has a float sample followed by a
// histogram one second later; the other series have either a float sample or a histogram.
func histogramsOf(n int, at int64) (req *prompb.WriteRequest, floats, histograms int) {
	req = writetest.Samples(n, at, 1)
	for i := range req.Timeseries {
		ts := &req.Timeseries[i]
		switch i % 3 {
		case 0:
			ts.Histograms = []prompb.Histogram{prompb.FromIntHistogram(at+1000, tsdbutil.GenerateTestHistogram(int64(i)))}
		case 1:
			ts.Samples = nil
			ts.Histograms = []prompb.Histogram{prompb.FromIntHistogram(at, tsdbutil.GenerateTestCustomBucketsHistogram(int64(i)))}
		}
		floats += len(ts.Samples)
		histograms += len(ts.Histograms)
	}
	return req, floats, histograms
}

// histogramsHeld counts the stored histograms and compares each with the histogram in the request.
func (s *promStorage) histogramsHeld(tenant string, req *prompb.WriteRequest) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	db := s.dbs[tenant]
	if db == nil {
		return 0
	}
	want := map[string]prompb.Histogram{}
	for _, ts := range req.Timeseries {
		for _, h := range ts.Histograms {
			b := labels.NewScratchBuilder(3)
			want[ts.ToLabels(&b, nil).String()] = h
		}
	}
	q, err := db.Querier(math.MinInt64, math.MaxInt64)
	if err != nil {
		s.t.Fatal(err)
	}
	defer q.Close()
	set := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			if kind == chunkenc.ValFloat {
				continue
			}
			n++
			t, h := it.AtHistogram(nil)
			if w := want[set.At().Labels().String()]; w.Timestamp != t || !h.Equals(w.ToIntHistogram()) {
				s.t.Errorf("%s at %d: %v", set.At().Labels(), t, h)
			}
		}
	}
	return n
}

func TestHistogramsReachAQuorum(t *testing.T) {
	testkit.Long(t)
	for name, table := range map[string][2]int{"whole": {3, 3}, "by slot": {5, 3}} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, table[0], nil)
				b.show(10, writetest.Table(t, 64, table[0], table[1], 3, 5)) // the quorum is all three replicas
				at := now()
				req, floats, histograms := histogramsOf(300, at)
				b.nodes[0].mustPost(req, http.StatusNoContent)
				for range 2 { // retry the same samples as remote write 2.0
					w := b.nodes[1].postV2(writetest.V2(t, req), header("Retry-Attempt", "1"))
					if w.Code != http.StatusNoContent || writtenOf(w) != fmt.Sprintf("%d %d 0", floats, histograms) {
						t.Fatalf("%d %s, written %q, want %d %d", w.Code, w.Body, writtenOf(w), floats, histograms)
					}
				}
				n := 0
				for _, nd := range b.nodes {
					n += nd.storage.histogramsHeld(tenantID, req)
				}
				if n != 3*histograms {
					t.Errorf("%d histograms are held, want %d three times", n, histograms)
				}
			})
		})
	}
}

func TestWrittenHistogramsHeaderCountsThoseWithAQuorum(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 2, 2, 5))
		at := now()
		req, _, _ := histogramsOf(90, at)
		b.nodes[2].Kill()
		w := b.nodes[0].postV2(writetest.V2(t, req))
		floats, histograms := 0, 0
		for _, ts := range req.Timeseries {
			for range ts.Samples {
				floats++
			}
			histograms += len(ts.Histograms)
		}
		var f, h, e int
		if _, err := fmt.Sscan(writtenOf(w), &f, &h, &e); err != nil || w.Code != http.StatusServiceUnavailable || f == 0 || f >= floats || h == 0 || h >= histograms {
			t.Errorf("%d %s, written %q of %d, %d: %v", w.Code, w.Body, writtenOf(w), floats, histograms, err)
		}
		// The third node is down, so each histogram reported as written must be on both other nodes.
		if got := b.nodes[0].storage.histogramsHeld(tenantID, req) + b.nodes[1].storage.histogramsHeld(tenantID, req); got < 2*h {
			t.Errorf("%d are held by two nodes, %d are said to be written", got, h)
		}
	})
}
