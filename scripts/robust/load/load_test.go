package load

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestSamplesArriveInOrder checks that the samples of each series arrive in order, and that the
// load records the responses.
func TestSamplesArriveInOrder(t *testing.T) {
	var mu sync.Mutex
	var got int64
	last, count := map[string]int64{}, map[string]int{}
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		var req prompb.WriteRequest
		body, err := io.ReadAll(r.Body)
		if err == nil {
			body, err = snappy.Decode(nil, body)
		}
		if err == nil {
			err = req.Unmarshal(body)
		}
		if err != nil {
			t.Error(err)
		}
		if got == 0 { // Refuse the first request to force a retry.
			got = 1
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		for _, s := range req.Timeseries {
			id, at := s.Labels[0].Value+s.Labels[4].Value, s.Samples[0].Timestamp
			if at <= last[id] {
				t.Errorf("%s: a sample at %d after one at %d", id, at, last[id])
			}
			last[id] = at
			count[id]++
			got++
		}
	}))
	defer receiver.Close()
	l, err := New(Config{Tenants: []string{"a"}, Series: 100, Labels: 10, PerRequest: 25}, []Target{{"n1", receiver.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	next := 3
	for range 2 {
		mu.Lock()
		clear(count)
		mu.Unlock()
		stop := l.Open(t.Context(), 0, next)
		testkit.Until(t, "each series has had several samples", func() bool {
			mu.Lock()
			defer mu.Unlock()
			for _, n := range count {
				if n < 3 {
					return false
				}
			}
			return len(count) == 100
		})
		round := stop()
		if round <= next {
			t.Errorf("after round %d comes %d", next, round)
		}
		next = round
	}
	answers := l.Take()
	if n := answers.Samples(); n != got-1 || len(last) != 100 {
		t.Errorf("%d samples of %d series arrived, %d of 100 were acknowledged", got-1, len(last), n)
	}
	if refused := answers.Refused(); len(refused) != 1 || refused[0].Status != http.StatusServiceUnavailable || refused[0].Says != "not now" {
		t.Errorf("refusals: %+v", refused)
	}
}
