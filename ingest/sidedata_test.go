package ingest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// sideData holds the exemplars and metadata of a promStorage.
type sideData struct {
	exemplars map[string]bool              // set of stored exemplars, keyed by "series labels@time=value"
	families  map[replica.Metadata]int     // number of times each metadata entry was stored
	fail      error                        // error returned by AppendExemplars and AppendMetadata
	judge     func(t int64) peerpb.Outcome // returns the outcome of an exemplar; nil stores all exemplars
}

func (s *promStorage) AppendExemplars(_ context.Context, _ string, _ uint64, share *wire.Reader, out []peerpb.Outcome) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sideData.fail != nil {
		return s.sideData.fail
	}
	if s.sideData.exemplars == nil {
		s.sideData.exemplars = map[string]bool{}
	}
	i := 0
	for share.Next() {
		for {
			raw, t, v, ok := share.Exemplar()
			if !ok {
				break
			}
			out[i] = peerpb.Outcome_STORED
			if s.sideData.judge != nil {
				out[i] = s.sideData.judge(t)
			}
			if out[i] == peerpb.Outcome_STORED {
				s.sideData.exemplars[fmt.Sprintf("%s %s@%d=%v", wire.Text(share.Labels()), wire.Text(raw), t, v)] = true
			}
			i++
		}
	}
	if i != len(out) {
		return fmt.Errorf("%d exemplars of %d", i, len(out))
	}
	return nil
}

func (s *promStorage) AppendMetadata(_ context.Context, _ string, _ uint64, all []replica.Metadata) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sideData.fail != nil {
		return s.sideData.fail
	}
	if s.sideData.families == nil {
		s.sideData.families = map[replica.Metadata]int{}
	}
	for _, m := range all {
		s.sideData.families[m]++
	}
	return nil
}

func (s *promStorage) exemplars() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.sideData.exemplars))
}

func (s *promStorage) families() map[replica.Metadata]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.sideData.families)
}

// requestWithExemplars returns a remote write 2.0 request of n series, each with a sample, an exemplar
// and metadata.
func requestWithExemplars(n int, at int64) *writev2.Request {
	table := writev2.NewSymbolTable()
	req := &writev2.Request{}
	for i := range n {
		refs := func(pairs ...string) (out []uint32) {
			for _, s := range pairs {
				out = append(out, table.Symbolize(s))
			}
			return out
		}
		req.Timeseries = append(req.Timeseries, writev2.TimeSeries{
			LabelsRefs: refs("__name__", "requests_total", "instance", fmt.Sprintf("host-%04d", i)),
			Samples:    []writev2.Sample{{Timestamp: at, Value: 1}},
			Exemplars:  []writev2.Exemplar{{LabelsRefs: refs("trace_id", fmt.Sprint(i)), Value: 2, Timestamp: at}},
			Metadata:   writev2.Metadata{Type: writev2.Metadata_METRIC_TYPE_COUNTER, HelpRef: table.Symbolize("Requests.")},
		})
	}
	req.Symbols = table.Symbols()
	return req
}

func (n *node) sendV2(req *writev2.Request) (code int, text, written string) {
	n.t.Helper()
	raw, err := req.Marshal()
	if err != nil {
		n.t.Fatal(err)
	}
	w := n.postRaw(snappy.Encode(nil, raw), func(r *http.Request) {
		r.Header.Set("Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request")
		r.Header.Set("X-Prometheus-Remote-Write-Version", "2.0.0")
	})
	return w.Code, w.Body.String(), strings.Join([]string{
		w.Header().Get("X-Prometheus-Remote-Write-Samples-Written"), w.Header().Get("X-Prometheus-Remote-Write-Exemplars-Written"),
	}, " ")
}

func TestExemplarsAreStoredWithTheirSeries(t *testing.T) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, nodes, nil)
				b.show(1, writetest.Table(t, 16, nodes, 3, 2, 1))
				const n = 40
				at := now()
				code, text, written := b.nodes[0].sendV2(requestWithExemplars(n, at))
				if code != http.StatusNoContent || written != fmt.Sprintf("%d %d", n, n) {
					t.Fatalf("%d %s, written %s", code, text, written)
				}
				testkit.Until(t, "three replicas of each have them", func() bool {
					copies := map[string]int{}
					for _, nd := range b.nodes {
						for _, e := range nd.storage.exemplars() {
							copies[e]++
						}
					}
					for i := range n {
						if copies[fmt.Sprintf(`{__name__="requests_total", instance="host-%04d"} {trace_id="%d"}@%d=2`, i, i, at)] != 3 {
							return false
						}
					}
					return len(copies) == n
				})
				want := replica.Metadata{Family: "requests_total", Type: "counter", Help: "Requests."}
				testkit.Until(t, "three nodes know what the family is", func() bool {
					holders := 0
					for _, nd := range b.nodes {
						if nd.storage.families()[want] == 1 { // each node stores the metadata once, although every series carries it
							holders++
						}
					}
					return holders == 3
				})
				// Cached metadata is not stored again.
				if code, text, _ := b.nodes[0].sendV2(requestWithExemplars(n, at+1)); code != http.StatusNoContent {
					t.Fatalf("%d %s", code, text)
				}
				for _, nd := range b.nodes {
					if nd.storage.families()[want] > 1 {
						t.Errorf("%s has stored it twice", nd.name)
					}
				}
			})
		})
	}
}

func TestExemplarsNeverHoldBackSamples(t *testing.T) {
	testkit.Long(t)
	refuse := func(o peerpb.Outcome) func(int64) peerpb.Outcome { return func(int64) peerpb.Outcome { return o } }
	for _, c := range []struct {
		name    string
		refusal []func(int64) peerpb.Outcome // exemplar outcome for each node
		fail    []bool
		code    int
		written string
	}{
		{"one refuses", []func(int64) peerpb.Outcome{refuse(peerpb.Outcome_CONFLICT), nil, nil}, []bool{false, false, false}, 204, "4 4"},
		{"one fails", []func(int64) peerpb.Outcome{nil, nil, nil}, []bool{true, false, false}, 204, "4 4"},
		// Permanently refused exemplars do not fail the samples, and are not reported as written.
		{"two refuse", []func(int64) peerpb.Outcome{refuse(peerpb.Outcome_CONFLICT), refuse(peerpb.Outcome_SERIES_LIMIT), nil}, []bool{false, false, false}, 400, "4 0"},
		{"two fail", []func(int64) peerpb.Outcome{nil, nil, nil}, []bool{true, true, false}, 204, "4 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, 3, nil)
				b.show(1, writetest.Table(t, 4, 3, 3, 2, 1))
				for i, nd := range b.nodes {
					nd.storage.set(func(s *promStorage) {
						s.sideData.judge = c.refusal[i]
						if c.fail[i] {
							s.sideData.fail = errors.New("no room for exemplars")
						}
					})
				}
				req := requestWithExemplars(4, now())
				for i := range req.Timeseries {
					req.Timeseries[i].Metadata = writev2.Metadata{}
				}
				code, text, written := b.nodes[0].sendV2(req)
				if code != c.code || written != c.written {
					t.Fatalf("%d %q, written %s", code, text, written)
				}
				for i := range req.Timeseries { // without samples, a transient exemplar failure causes a retry
					req.Timeseries[i].Samples = nil
				}
				want := map[string]int{"two refuse": 400, "two fail": 503}[c.name]
				if code, text, _ := b.nodes[0].sendV2(req); code != cmp.Or(want, 204) || code == 503 && !strings.Contains(text, "4 exemplars lack their quorum") {
					t.Fatalf("alone: %d %q", code, text)
				}
				synctest.Wait()              // a quorum has responded, but the third node may still be appending
				for _, nd := range b.nodes { // failed exemplars must not affect the stored samples
					if got := len(nd.storage.content(tenantID)); got != 4 {
						t.Errorf("%s has %d series", nd.name, got)
					}
				}
			})
		})
	}
}

// One replica refuses an exemplar, and another is unavailable: it either fails immediately or
// hangs.
func TestRefusedExemplarHoldsBackNothingWhileAReplicaIsAway(t *testing.T) {
	testkit.Long(t)
	for _, hangs := range []bool{false, true} {
		t.Run(fmt.Sprintf("hangs %t", hangs), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, 3, nil)
				b.show(10, writetest.Table(t, 4, 3, 3, 2, 5))
				b.nodes[1].storage.set(func(s *promStorage) {
					s.sideData.judge = func(int64) peerpb.Outcome { return peerpb.Outcome_CONFLICT }
				})
				hung := make(chan struct{})
				defer close(hung)
				if hangs {
					b.nodes[2].storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
				} else {
					b.nodes[2].Kill()
				}
				began := time.Now()
				for k := range int64(3) {
					if code, text, written := b.nodes[0].sendV2(requestWithExemplars(4, now()+k)); code != 400 || written != "4 0" || !strings.Contains(text, "out of order: 4, {__name__=\"requests_total\"") {
						t.Errorf("%d, written %s: %s", code, written, text)
					}
				}
				if took := time.Since(began); took > time.Second {
					t.Errorf("three writes took %s", took)
				}
			})
		})
	}
}

// A 204 response would claim that the refused exemplars were stored.
func TestRefusedExemplarsAloneAreABadRequest(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(1, writetest.Table(t, 4, 3, 3, 2, 1))
		for _, nd := range b.nodes {
			nd.storage.set(func(s *promStorage) {
				s.sideData.judge = func(int64) peerpb.Outcome { return peerpb.Outcome_BAD_LABELS }
			})
		}
		req := requestWithExemplars(4, now())
		for i := range req.Timeseries {
			req.Timeseries[i].Metadata, req.Timeseries[i].Samples = writev2.Metadata{}, nil
		}
		code, text, written := b.nodes[0].sendV2(req)
		if code != http.StatusBadRequest || written != "0 0" || !strings.Contains(text, "4 exemplars refused for good, 0 stored") {
			t.Fatalf("%d %q, written %s", code, text, written)
		}
		for _, nd := range b.nodes {
			nd.storage.set(func(s *promStorage) { s.sideData.judge = nil })
		}
		if code, text, written := b.nodes[0].sendV2(req); code != http.StatusNoContent || written != "0 4" {
			t.Fatalf("%d %q, written %s", code, text, written)
		}
	})
}

// Refused exemplars cause a 400 even if the request also contains metadata.
func TestExemplarsRefusedOnArrivalAreABadRequest(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		for _, described := range []bool{false, true} {
			req := requestWithExemplars(4, now())
			for i := range req.Timeseries {
				s := &req.Timeseries[i]
				s.Samples, s.Exemplars[0].Timestamp = nil, 5
				if !described {
					s.Metadata = writev2.Metadata{}
				}
			}
			if code, text, written := n.sendV2(req); code != http.StatusBadRequest || written != "0 0" || !strings.Contains(text, "4 exemplars refused") {
				t.Errorf("with metadata %t: %d %q, written %s", described, code, text, written)
			}
		}
	})
}

// A share may mix samples, exemplars and series that were routed with an outdated slot table, in
// any order.
func TestShareIsStoredByKind(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 1, nil)
		nd := b.nodes[0]
		b.show(5, writetest.Table(t, 4, 1, 1, 1, 5))
		req := requestWithExemplars(6, now())
		raw, err := req.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		var w wire.Batch
		if err := wire.WalkV2(raw, wire.Limits{MaxTime: 1 << 60}, &w); err != nil {
			t.Fatal(err)
		}
		id := nd.id()
		s := &peerpb.Share{
			Tenant: tenantID, Incarnation: 1, Ring: 1, Store: id[:], Seen: 5, Need: 5,
			Series: uint32(len(w.Series)), Samples: uint32(w.Items()), Frames: w.Frames,
		}
		if res := nd.ing.replica.Store(t.Context(), s, false); res.Status != peerpb.Status_DONE || len(res.Outcomes) != 0 {
			t.Fatalf("%v", res)
		}
		if got := nd.storage.exemplars(); len(got) != 6 {
			t.Fatalf("exemplars: %q", got)
		}
		// A share that declares fewer samples than it contains is rejected as malformed.
		s.Samples--
		if res := nd.ing.replica.Store(t.Context(), s, false); res.Status != peerpb.Status_UNAVAILABLE {
			t.Fatalf("%v", res)
		}
	})
}

func TestRelabellingChangesSeriesOfExemplars(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Relabel = []*relabel.Config{dropping("go_.*"), setting("cluster", "eu")} })
		at := now()
		kept, dropped := sampleAt(at, "__name__", "up"), sampleAt(at, "__name__", "go_x")
		for _, ts := range []*prompb.TimeSeries{&kept, &dropped} {
			ts.Exemplars = []prompb.Exemplar{{Labels: []prompb.Label{{Name: "trace_id", Value: "x"}}, Value: 1, Timestamp: at}}
		}
		n.mustPost(request(kept, dropped), http.StatusNoContent)
		want := fmt.Sprintf(`{__name__="up", cluster="eu"} {trace_id="x"}@%d=1`, at)
		if got := n.storage.exemplars(); len(got) != 1 || got[0] != want {
			t.Fatalf("%q, want %s", got, want)
		}
		n.has(tenantID, `{__name__="up", cluster="eu"}`)
	})
}
