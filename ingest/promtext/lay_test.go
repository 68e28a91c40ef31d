package promtext

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
)

const requestTime = 1_800_000_000_000

// contents returns the samples, exemplars and metadata of a batch, one per line.
func contents(t *testing.T, b *wire.Batch) []string {
	t.Helper()
	var lines []string
	r := wire.NewReader(b.Frames)
	for r.Next() {
		if r.Kind() == wire.Exemplars {
			ls, at, v, _ := r.Exemplar()
			lines = append(lines, fmt.Sprintf("exemplar %s %v %d", wire.Text(ls), v, at))
			continue
		}
		at, v, _ := r.Sample()
		lines = append(lines, fmt.Sprintf("%s %v %d", wire.Text(r.Labels()), v, at))
	}
	require.NoError(t, r.Err())
	r = wire.NewReader(b.Descriptions.Frames)
	for k := 0; r.Next(); k++ {
		m, ok := r.Metadata()
		require.True(t, ok)
		lines = append(lines, fmt.Sprintf("%s/%s %s %q %q", b.Descriptions.Tenants[k], m.Family, m.TypeName(), m.Help, m.Unit))
	}
	return lines
}

func convert(t *testing.T, body string) []string {
	t.Helper()
	var b wire.Batch
	require.NoError(t, Lay([]byte(body), Options{Now: requestTime}, wire.Limits{SplitLabel: "team"}, &b))
	return contents(t, &b)
}

const textFile = `# a comment
# HELP wait How long.\nIn seconds.
# TYPE wait histogram
wait_bucket{le="1"} 2
wait_bucket{le="+Inf"} 3 1799999999123

# TYPE size summary
size{quantile="1",le="1"} 4
# TYPE "größe.max" gauge
{"größe.max","a.b"="\"x\"",empty=""} NaN
`

const openMetricsFile = `# TYPE sent_bytes counter
# UNIT sent_bytes bytes
# HELP sent_bytes` + " " + `
sent_bytes_total 5 1799999999.123 # {trace_id="a"} 1 1799999998
sent_bytes_created 1700000000
# EOF
`

func TestFilesAsPeopleSaveThemGiveTheSameSeries(t *testing.T) {
	for file, want := range map[string][]string{
		textFile: {
			`{__name__="wait_bucket", le="1.0"} 2 1800000000000`,
			`{__name__="wait_bucket", le="+Inf"} 3 1799999999123`,
			`{__name__="size", le="1", quantile="1.0"} 4 1800000000000`,
			`{__name__="größe.max", "a.b"="\"x\""} NaN 1800000000000`,
			`/wait histogram "How long.\nIn seconds." ""`, `/size summary "" ""`, `/größe.max gauge "" ""`,
		},
		openMetricsFile: {
			`{__name__="sent_bytes_total"} 5 1799999999123`,
			`exemplar {trace_id="a"} 1 1799999998000`,
			`{__name__="sent_bytes_created"} 1.7e+09 1800000000000`,
			`/sent_bytes counter "" "bytes"`,
		},
	} {
		for name, body := range map[string]string{
			"unchanged":       file,
			"no last newline": strings.TrimSuffix(file, "\n"),
			"CRLF":            strings.ReplaceAll(file, "\n", "\r\n"),
			"byte order mark": byteOrderMark + file,
			"indented":        "  " + strings.ReplaceAll(file, "\n", "\n\t"),
			"empty lines":     strings.ReplaceAll(file, "\n", "\n \n"),
		} {
			require.Equal(t, want, convert(t, body), name)
		}
	}
}

func TestMetadataFollowsTheTenantsOfItsSeries(t *testing.T) {
	const body = "# TYPE idle gauge\n# TYPE a counter\na_total{team=\"x\"} 1\na_total{team=\"y\"} 1\nab{team=\"z\"} 1\n"
	require.Equal(t, []string{`x/a counter "" ""`, `y/a counter "" ""`, `/idle gauge "" ""`}, convert(t, body)[3:])
	var b wire.Batch
	require.NoError(t, Lay([]byte(body), Options{}, wire.Limits{SplitLabel: "team", SplitValue: "w"}, &b))
	require.Equal(t, []string{`w/a counter "" ""`, `w/idle gauge "" ""`}, slices.Compact(contents(t, &b)[3:]))
}

func TestErrorsNameTheLineAndTheCause(t *testing.T) {
	for _, c := range []struct{ body, want string }{
		{"a 1\n\n# c\nb{ 1\n", "line 4, read as Prometheus' text format: expected label name"},
		{"a 1\r\nb x\r\n# EOF\r\n", "line 2, read as OpenMetrics: "},
		{"a 1\nb 1,5\n", "line 2, "},
		{"a{b=\"1\n2\"} 1\n", "line 1, "},
		{"a 1\n\x00b 1\n", "line 2, read as Prometheus' text format: found a NUL byte"},
		{"a{b=\"1\",b=\"2\"} 1\n", `the label "b" occurs twice`},
		{"a{\"\"=\"1\"} 1\n", "name is empty or not UTF-8"},
		{"a 1 1800000000\n", "1800000000 seems to be in seconds, but this format needs milliseconds"},
		{"a{b=\"c d\"} 1 1800000000.5\n", "1800000000.5 seems to be in seconds"},
		{"a 1 1800000000.5\n", "1800000000.5 seems to be in seconds"},
		{"a 1 1800000000000000\n", "in microseconds"},
		{"a 1 1800000000000000000\n", "in nanoseconds"},
		{"a 1 1800000000000\n# EOF\n", "in milliseconds, but this format needs seconds"},
		{"a 1 1800000000000000000\n# EOF\n", "in nanoseconds, but this format needs seconds"},
		{"a 1 # {b=\"c\"} 1\n", "exemplars need OpenMetrics"},
		{"a 1\n# EOF\nb 1\n# EOF\n", `line 2, read as OpenMetrics: "# EOF" must be the last line`},
		{"a 1b 2", "--data-binary"},
		{strings.ReplaceAll(textFile, "\n", ""), "--data-binary"},
		{"\xff\xfea\x00", "UTF-16"},
		{"a\x00 \x001\x00", "UTF-16"},
		{"", "the body is empty"},
		{"\n<!DOCTYPE html>\n", `line 2, read as Prometheus' text format: expected a valid start token, got "<"`},
		{strings.Repeat("a", 10_000) + "\n", "line 1, "},
	} {
		err := Lay([]byte(c.body), Options{}, wire.Limits{}, &wire.Batch{})
		require.ErrorIs(t, err, wire.ErrFraming, c.body)
		require.ErrorContains(t, err, c.want)
		require.Less(t, len(err.Error()), 500)
	}
	err := Lay([]byte("a 1\n"), Options{OpenMetrics: true}, wire.Limits{}, &wire.Batch{})
	require.ErrorContains(t, err, `ends after line 1 without "# EOF"`)
}

func TestTheParserAllocatesLittleMoreThanItReserves(t *testing.T) {
	body := []byte("a{" + strings.Repeat(`b=""`, maxLineBytes/4-2) + "} 1\n")
	reserved := 0
	grow := func(n int) (int, error) {
		reserved += n
		return n, nil
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := Lay(body, Options{}, wire.Limits{Grow: grow}, &wire.Batch{})
	runtime.ReadMemStats(&after)
	require.ErrorContains(t, err, "occurs twice")
	// The total includes the former arrays of growing slices, which are garbage.
	require.Less(t, float64(after.TotalAlloc-before.TotalAlloc), 1.5*float64(reserved))
}

var escapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

func randomText(rng *rand.Rand) string {
	alphabet := []rune("ab_.:=,{}# \t\r\n\\\"ü世")
	text := make([]rune, 1+rng.IntN(8))
	for k := range text {
		text[k] = alphabet[rng.IntN(len(alphabet))]
	}
	return string(text)
}

// randomSample returns a series with one sample, and its line.
func randomSample(rng *rand.Rand, openMetrics bool) (prompb.TimeSeries, string) {
	name := randomText(rng)
	ts := prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: name}}}
	var line strings.Builder
	line.WriteString(`{"` + escapes.Replace(name) + `"`)
	for k := range rng.IntN(5) {
		l := prompb.Label{Name: randomText(rng) + strconv.Itoa(k), Value: randomText(rng)}
		ts.Labels = append(ts.Labels, l)
		line.WriteString(`,"` + escapes.Replace(l.Name) + `"="` + escapes.Replace(l.Value) + `"`)
	}
	values := []float64{rng.NormFloat64(), rng.Float64() * 1e300, math.Inf(1), math.Inf(-1), 0}
	s := prompb.Sample{Value: values[rng.IntN(len(values))], Timestamp: requestTime - rng.Int64N(1e9)}
	fmt.Fprintf(&line, "} %v", s.Value)
	switch {
	case rng.IntN(3) == 0:
		s.Timestamp = requestTime
	case openMetrics:
		fmt.Fprintf(&line, " %d.%03d", s.Timestamp/1000, s.Timestamp%1000)
	default:
		fmt.Fprintf(&line, " %d", s.Timestamp)
	}
	ts.Samples = []prompb.Sample{s}
	return ts, line.String() + "\n"
}

func TestRandomSamplesGetTheSameFramesAsInRemoteWrite(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		openMetrics := seed%2 == 0
		var req prompb.WriteRequest
		var body []byte
		for range 50 {
			ts, line := randomSample(rng, openMetrics)
			req.Timeseries = append(req.Timeseries, ts)
			body = append(body, line...)
		}
		if openMetrics {
			body = append(body, eofLine...)
		}
		raw, err := req.Marshal()
		require.NoError(t, err)
		var want, got wire.Batch
		require.NoError(t, wire.WalkV1(raw, wire.Limits{}, &want))
		require.NoError(t, Lay(body, Options{Now: requestTime}, wire.Limits{}, &got), "seed %d", seed)
		require.Equal(t, 50, got.Samples, "seed %d", seed)
		require.Equal(t, want.Frames, got.Frames, "seed %d", seed)
	}
}

// FuzzLayText checks that every line that is no comment becomes a sample, unless the request fails.
func FuzzLayText(f *testing.F) {
	f.Add(textFile, false)
	f.Add(openMetricsFile, true)
	f.Add("\ufeff a{b=\"c\",} 1 1800000000\r\n", false)
	f.Fuzz(func(t *testing.T, body string, openMetrics bool) {
		var b wire.Batch
		o := Options{OpenMetrics: openMetrics, Now: requestTime}
		if err := Lay([]byte(body), o, wire.Limits{SplitLabel: "team"}, &b); err != nil {
			var large *wire.TooLarge
			require.True(t, errors.Is(err, wire.ErrFraming) || errors.As(err, &large), err)
			return
		}
		samples := 0
		for line := range strings.Lines(body) {
			line = strings.Trim(strings.TrimPrefix(line, byteOrderMark), " \t\r\n")
			if line != "" && line[0] != '#' {
				samples++
			}
		}
		require.Equal(t, samples, b.Samples+b.Refused.Total())
		require.Len(t, contents(t, &b), b.Items()+b.Metadata)
	})
}

func BenchmarkLay(b *testing.B) {
	var body []byte
	for k := range 1000 {
		body = fmt.Appendf(body, "http_requests_total{code=\"200\",handler=\"/api/v1/items\",instance=\"host-%d:9100\"} %d\n", k, k)
	}
	var batch wire.Batch
	b.ReportAllocs()
	for b.Loop() {
		batch.Reset()
		require.NoError(b, Lay(body, Options{Now: requestTime}, wire.Limits{}, &batch))
	}
}
