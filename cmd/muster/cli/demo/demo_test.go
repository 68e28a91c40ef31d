package demo

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
)

// TestScraperSendsWhatItScrapes uses one healthy and one failing target. The receiver is
// unavailable during the first scrape, but the samples of both scrapes must arrive.
func TestScraperSendsWhatItScrapes(t *testing.T) {
	answers := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprint(w, "# HELP m A metric.\n# TYPE m counter\nm{door=\"write\"} 3\nm{door=\"store\"} 4\n")
	}))
	defer answers.Close()
	failing := httptest.NewServer(http.NotFoundHandler())
	defer failing.Close()
	unavailable, got := true, map[string]int{}
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if unavailable {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		raw, _ := io.ReadAll(r.Body)
		raw, err := snappy.Decode(nil, raw)
		var request prompb.WriteRequest
		if err != nil || request.Unmarshal(raw) != nil {
			t.Errorf("not a remote-write request: %v", err)
		}
		for _, s := range request.Timeseries {
			var text strings.Builder
			for _, l := range s.Labels {
				fmt.Fprintf(&text, "%s=%s ", l.Name, l.Value)
			}
			got[fmt.Sprintf("%s%v", text.String(), s.Samples[0].Value)]++
		}
	}))
	defer receiver.Close()

	one, two := strings.TrimPrefix(answers.URL, "http://"), strings.TrimPrefix(failing.URL, "http://")
	s := &scraper{targets: []target{{"muster", one}, {"muster", two}}, urls: []string{receiver.URL}, log: slog.New(slog.DiscardHandler)}
	for range 2 {
		require.NoError(t, s.scrape(t.Context(), time.Now()))
		s.send(t.Context())
	}
	require.Len(t, s.pending, 2)
	unavailable = false
	s.send(t.Context())
	require.Empty(t, s.pending)
	require.Equal(t, map[string]int{
		"__name__=m door=write instance=" + one + " job=muster 3": 2,
		"__name__=m door=store instance=" + one + " job=muster 4": 2,
		"__name__=up instance=" + one + " job=muster 1":           2,
		"__name__=up instance=" + two + " job=muster 0":           2,
	}, got)
}

func TestScraperFailsOverToTheNextReceiver(t *testing.T) {
	var statuses, requests [3]atomic.Int32
	var failovers [][2]int
	s := &scraper{current: 1, log: slog.New(slog.DiscardHandler), failedOver: func(from, to int) { failovers = append(failovers, [2]int{from, to}) }}
	var receivers []*httptest.Server
	for i := range statuses {
		statuses[i].Store(http.StatusNoContent)
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests[i].Add(1)
			w.WriteHeader(int(statuses[i].Load()))
		}))
		defer receiver.Close()
		receivers, s.urls = append(receivers, receiver), append(s.urls, receiver.URL)
	}
	send := func() []int32 {
		require.NoError(t, s.scrape(t.Context(), time.Now()))
		s.send(t.Context())
		return []int32{requests[0].Swap(0), requests[1].Swap(0), requests[2].Swap(0)}
	}
	require.Equal(t, []int32{0, 1, 0}, send())
	receivers[1].Close()
	statuses[2].Store(http.StatusServiceUnavailable)
	require.Equal(t, []int32{1, 0, 1}, send())
	require.Equal(t, []int32{1, 0, 0}, send(), "the scraper stays with the receiver that works")
	require.Empty(t, s.pending)
	statuses[0].Store(http.StatusTooManyRequests)
	require.Equal(t, []int32{1, 0, 0}, send(), "a rate limit applies to all receivers")
	require.Len(t, s.pending, 1)
	require.Equal(t, [][2]int{{1, 0}}, failovers)
}
