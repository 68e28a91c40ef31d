package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
)

func withStarts(lim Limits) Limits {
	lim.Starts = func(uint64, int64) bool { return true }
	return lim
}

// startSample is a sample with its start timestamp. Its field h is true if the sample is a native
// histogram.
type startSample struct {
	start, t int64
	v        float64
	h        bool
}

// requestWithStarts returns a remote write 2.0 request with one series whose samples have start
// timestamps. If the tidy argument is false, the labels are unsorted, which forces the slow
// decoding path.
func requestWithStarts(tidy bool, all ...startSample) *writev2.Request {
	ts := writev2.TimeSeries{LabelsRefs: []uint32{1, 2, 3, 4}}
	if !tidy {
		ts.LabelsRefs = []uint32{3, 4, 1, 2}
	}
	for _, s := range all {
		if s.h {
			ts.Histograms = append(ts.Histograms, writev2.FromIntHistogram(s.start, s.t, tsdbutil.GenerateTestHistogram(3)))
		} else {
			ts.Samples = append(ts.Samples, writev2.Sample{Value: s.v, Timestamp: s.t, StartTimestamp: s.start})
		}
	}
	return &writev2.Request{Symbols: []string{"", "__name__", "up", "job", "a"}, Timeseries: []writev2.TimeSeries{ts}}
}

// framesOf formats the start timestamp and the sample timestamps of each frame.
func framesOf(t testing.TB, b *Batch) string {
	t.Helper()
	var out []string
	r, starts := NewReader(b.Frames), 0
	for i := 0; r.Next(); i++ {
		text := ""
		if r.Start() != 0 {
			text = fmt.Sprintf("(%d)", r.Start())
			starts++
		}
		if b.Start(b.Series[i]) != r.Start() || len(r.Frame()) != int(b.Series[i].End-b.Series[i].Start) {
			t.Fatalf("series %d began at %d, its frame says %d", i, b.Start(b.Series[i]), r.Start())
		}
		for at, _, ok := r.Sample(); ok; at, _, ok = r.Sample() {
			text += fmt.Sprint(" ", at)
		}
		for at, _, _, ok := r.Histogram(); ok; at, _, _, ok = r.Histogram() {
			text += fmt.Sprint(" h", at)
		}
		out = append(out, strings.TrimSpace(text))
	}
	if r.Err() != nil || starts != b.Starts {
		t.Fatalf("%d start timestamps, the batch says %d: %v", starts, b.Starts, r.Err())
	}
	return strings.Join(out, " | ")
}

func TestStartTimestampIsKeptWithItsSample(t *testing.T) {
	stale := math.Float64frombits(value.StaleNaN)
	var often []startSample
	for i := range int64(20) {
		often = append(often, startSample{start: 100 + 10*i, t: 101 + 10*i})
	}
	for name, c := range map[string]struct {
		all  []startSample
		want string
	}{
		"one":                    {[]startSample{{start: 50, t: 100}}, "(50) 100"},
		"none":                   {[]startSample{{t: 100}}, "100"},
		"the sample's own time":  {[]startSample{{start: 100, t: 100}}, "100"},
		"after the sample":       {[]startSample{{start: 200, t: 100}}, "100"},
		"before 1970":            {[]startSample{{start: -50, t: 100}}, "(-50) 100"},
		"the same again":         {[]startSample{{start: 50, t: 100}, {start: 50, t: 101}}, "(50) 100 101"},
		"a restart":              {[]startSample{{start: 50, t: 100}, {start: 150, t: 200}, {start: 150, t: 201}}, "(50) 100 | (150) 200 201"},
		"said once":              {[]startSample{{start: 50, t: 100}, {t: 101}}, "(50) 100 101"},
		"said late":              {[]startSample{{t: 100}, {start: 50, t: 101}}, "100 | (50) 101"},
		"of a stale marker":      {[]startSample{{start: 50, t: 100, v: stale}}, "100"},
		"of one too old":         {[]startSample{{start: 5, t: 9}, {start: 5, t: 100}}, "(5) 100"},
		"histogram":              {[]startSample{{start: 50, t: 100, h: true}, {start: 50, t: 101, h: true}}, "(50) h100 h101"},
		"histogram, restarted":   {[]startSample{{start: 50, t: 100, h: true}, {start: 150, t: 200, h: true}}, "(50) h100 | (150) h200"},
		"histogram, of its time": {[]startSample{{start: 100, t: 100, h: true}}, "h100"},
		"again and again":        {often, "(100) 101 | (110) 111 | (120) 121 | (130) 131 | (140) 141 | (150) 151 | (160) 161 | (170) 171 181 191 201 211 221 231 241 251 261 271 281 291"},
	} {
		lim := withStarts(anyTime)
		lim.MinTime = 10
		var frames []byte
		for _, tidy := range []bool{true, false} {
			raw := marshal(t, requestWithStarts(tidy, c.all...))
			var b Batch
			if err := WalkV2(raw, lim, &b); err != nil {
				t.Fatal(err)
			}
			if got := framesOf(t, &b); got != c.want {
				t.Errorf("%s, tidy %t: %s, want %s", name, tidy, got, c.want)
			}
			if frames == nil {
				frames = slices.Clone(b.Frames)
			}
			if !bytes.Equal(frames, b.Frames) {
				t.Errorf("%s: an untidy sender's series end as other bytes", name)
			}
			// Copy the series with unchanged labels, as relabelling does.
			copied := copyAll(t, &b, lim, func(ls labels.Labels) labels.Labels { return ls })
			if !bytes.Equal(copied.Frames, frames) || copied.Starts != b.Starts {
				t.Errorf("%s: a copy is %s", name, framesOf(t, copied))
			}
			var ignored Batch
			if err := WalkV2(raw, anyTime, &ignored); err != nil || ignored.Starts != 0 || ignored.Samples != len(c.all) {
				t.Errorf("%s: ignored, %d start timestamps and %d samples: %v", name, ignored.Starts, ignored.Samples, err)
			}
		}
	}
}

func TestKnownStartTimestampIsLeftOut(t *testing.T) {
	lim := anyTime
	var asked []int64
	lim.Starts = func(hash uint64, start int64) bool {
		if want := labels.FromStrings("__name__", "up", "job", "a").Hash(); hash != want {
			t.Errorf("asked about series %x, want %x", hash, want)
		}
		asked = append(asked, start)
		return false
	}
	var known, never Batch
	raw := marshal(t, requestWithStarts(true, startSample{start: 50, t: 100}, startSample{start: 50, t: 101}))
	if err := errors.Join(WalkV2(raw, lim, &known), WalkV2(raw, anyTime, &never)); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(asked, []int64{50}) || !bytes.Equal(known.Frames, never.Frames) {
		t.Errorf("asked about %v, %d bytes instead of %d", asked, len(known.Frames), len(never.Frames))
	}
}

// startedSeed returns the frames of a float series and a histogram series, both with start
// timestamps.
func startedSeed(t testing.TB) []byte {
	t.Helper()
	var b, h Batch
	if err := errors.Join(
		WalkV2(marshal(t, requestWithStarts(true, startSample{start: 50, t: 100}, startSample{start: 50, t: 101})), withStarts(anyTime), &b),
		WalkV2(marshal(t, requestWithStarts(true, startSample{start: 50, t: 100, h: true})), withStarts(anyTime), &h),
	); err != nil {
		t.Fatal(err)
	}
	return append(b.Frames, h.Frames...)
}

func TestMalformedStartTimestampIsRefused(t *testing.T) {
	whole := startedSeed(t)
	r := NewReader(whole)
	r.Next()
	first := len(r.Frame())
	for name, change := range map[string]func(b []byte) []byte{
		"cut":              func(b []byte) []byte { return b[:first-1] },
		"0":                func(b []byte) []byte { binary.LittleEndian.PutUint64(b[first-8:], 0); return b },
		"of the sample":    func(b []byte) []byte { binary.LittleEndian.PutUint64(b[first-8:], 100); return b },
		"of a histogram":   func(b []byte) []byte { binary.LittleEndian.PutUint64(b[len(b)-8:], 100); return b },
		"of no sample":     func(b []byte) []byte { binary.LittleEndian.PutUint32(b[13:], 0); return b },
		"of another kind":  func(b []byte) []byte { b[first] = byte(Exemplars | hasStart); return b },
		"of a strange one": func(b []byte) []byte { b[first] = 0x7f; return b },
	} {
		r := NewReader(change(slices.Clone(whole)))
		for r.Next() {
		}
		if !errors.Is(r.Err(), ErrFrame) {
			t.Errorf("%s: %v", name, r.Err())
		}
	}
}
