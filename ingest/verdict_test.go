package ingest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

var modes = []ring.Mode{ring.One, ring.Majority, ring.All}

// answersOf maps letters to the outcomes that replicas report.
var answersOf = map[byte]peerpb.Outcome{
	's': peerpb.Outcome_STORED, 'c': peerpb.Outcome_CONFLICT, 'l': peerpb.Outcome_SERIES_LIMIT, 'f': peerpb.Outcome_FAILED,
}

// Five nodes report every combination of outcomes (stored, conflict, series limit, failure) for the
// samples. The status, counts and reasons in the response must match the expected result of each
// sample.
func TestVerdictsReachTheSender(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, ring.MaxReplicas, nil)
		for i, n := range b.nodes {
			n.storage.judge = func(ls labels.Labels) peerpb.Outcome { return answersOf[ls.Get("answers")[i]] }
			n.storage.strict = true // refuse a series even if another replica has stored it
		}
		at, rev := now(), uint64(10)
		for rf := 1; rf <= ring.MaxReplicas; rf++ {
			done := map[int]bool{} // quorum sizes already tested; several quorum modes can give the same size
			for _, mode := range modes {
				quorum := mode.Quorum(rf)
				if done[quorum] {
					continue
				}
				done[quorum] = true
				rev++
				b.show(rev, writetest.Table(t, 64, ring.MaxReplicas, rf, quorum, rev))
				for _, least := range []fate{stored, refusedForGood, toSendAgain} {
					at++
					b.checkVerdicts(t, fmt.Sprintf("RF %d, %s", rf, mode), least, at)
				}
			}
		}
	})
}

// checkVerdicts writes one series for every combination of replica outcomes, and compares the response
// with the expected result. The argument named least is the worst result to test; combinations with a
// worse expected result are skipped.
func (b *bed) checkVerdicts(t *testing.T, name string, least fate, at int64) {
	t.Helper()
	want := map[string]int{}
	req := &prompb.WriteRequest{}
	letters := []peerpb.Outcome{'s', 'c', 'l', 'f'}
	writetest.Combinations(letters, ring.MaxReplicas, func(chosen []peerpb.Outcome) {
		text := ""
		for _, c := range chosen {
			text += string(rune(c))
		}
		due, reason := b.due(t, text)
		if due > least {
			return
		}
		want[fmt.Sprint(due, reason)]++
		req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
			Labels:  []prompb.Label{{Name: "__name__", Value: "m"}, {Name: "answers", Value: text}},
			Samples: []prompb.Sample{{Timestamp: at, Value: 1}},
		})
	})
	status, total := http.StatusNoContent, 0
	for key, n := range want {
		total += n
		switch {
		case strings.HasPrefix(key, fmt.Sprint(toSendAgain)):
			status = http.StatusServiceUnavailable
		case strings.HasPrefix(key, fmt.Sprint(refusedForGood)) && status == http.StatusNoContent:
			status = http.StatusBadRequest
		}
	}
	w := b.nodes[0].postV2(writetest.V2(t, req))
	if written := fmt.Sprintf("%d 0 0", want[fmt.Sprint(stored)]); w.Code != status || writtenOf(w) != written {
		t.Errorf("%s: answered %d, written %q; want %d, %q: %s", name, w.Code, writtenOf(w), status, written, w.Body)
	}
	if n := want[fmt.Sprint(toSendAgain)]; n > 0 && !strings.HasPrefix(w.Body.String(), fmt.Sprintf("%d of %d samples lack their quorum", n, total)) {
		t.Errorf("%s: %d of %d lack their quorum: %s", name, n, total, w.Body)
	}
	if retry := w.Header().Get("Retry-After"); (retry != "") != (status == http.StatusServiceUnavailable) {
		t.Errorf("%s: %d with Retry-After %q", name, status, retry)
	}
	for _, reason := range refusalTexts {
		n := want[fmt.Sprint(refusedForGood, reason)]
		if line := fmt.Sprintf("\n%s: %d, ", reason, n); n > 0 != strings.Contains(strings.Replace(w.Body.String(), "; ", "\n", 1), line) {
			t.Errorf("%s: %q is not told, or not so: %s", name, line, w.Body)
		}
	}
}

// fate is the result of a sample as reported to its sender. The values are ordered from best to
// worst.
type fate int

const (
	stored fate = iota
	refusedForGood
	toSendAgain
)

// due returns the result that the sender should get for a series. The i-th letter of the text
// argument is the outcome that the i-th node reports.
func (b *bed) due(t *testing.T, text string) (fate, string) {
	t.Helper()
	ls := labels.FromStrings("__name__", "m", "answers", text)
	slot := b.table().At(ring.KeyOf(ring.TenantHash(tenantID), ls.Hash()).Slot(b.table().Slots()))
	count := map[byte]int{}
	for i := range slot.Replicas.Len() {
		count[text[slot.Replicas.At(i)-1]]++
	}
	const conflict, limit = "another value is held at that time", "series would be new and active_series is reached"
	refused := count['c']+count['l'] > slot.Replicas.Len()-slot.Quorum ||
		count['s'] > 0 && count['l'] > 0 && count['s']+count['c']+count['l'] >= slot.Quorum // replicas disagree about the series limit; see refuseLimitConflicts
	switch {
	case count['s'] >= slot.Quorum:
		return stored, ""
	case refused && count['l'] > count['c']:
		return refusedForGood, limit
	case refused, count['s']+count['c'] >= slot.Quorum:
		return refusedForGood, conflict
	default:
		return toSendAgain, ""
	}
}

// After two replicas have refused a sample permanently, a slow or unavailable third replica cannot
// change the result.
func TestSampleRefusedByTwoReplicasIsNotSentAgain(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		hung := make(chan struct{})
		defer close(hung)
		for i, n := range b.nodes {
			n.storage.set(func(s *promStorage) {
				s.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_CONFLICT }
				if i == 2 {
					s.gate = func(string) error { <-hung; return nil }
				}
			})
		}
		b.nodes[0].mustPost(writetest.Samples(3, now(), 1), http.StatusBadRequest)
		b.nodes[1].storage.set(func(s *promStorage) {
			s.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_STORED }
		})
		text := b.nodes[0].mustPost(writetest.Samples(3, now()+1, 1), http.StatusBadRequest)
		if !strings.Contains(text, refusalTexts[0]) {
			t.Error(text)
		}
	})
}
