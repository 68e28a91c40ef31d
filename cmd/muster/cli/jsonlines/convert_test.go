package jsonlines

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// stored maps "labels timestamp" to the bits of a value.
type stored map[string]uint64

var ordinary = sizes{bufferBytes: 1 << 20, blockBytes: 1 << 20}

// convertText returns the samples and the IDs of the blocks.
func convertText(t *testing.T, z sizes, text string) (all stored, ids []string, _ Counts, _ error) {
	dir := t.TempDir()
	counts, err := z.convert(t.Context(), strings.NewReader(text), dir, t.Logf)
	if err != nil {
		return nil, nil, counts, err
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	all = stored{}
	for _, e := range entries {
		ids = append(ids, e.Name())
		all.addBlock(t, filepath.Join(dir, e.Name()))
	}
	require.Len(t, all, int(counts.Samples-counts.Repeated))
	return all, ids, counts, nil
}

func (s stored) addBlock(t *testing.T, dir string) {
	block, err := blockdir.OpenStream(t.Context(), dir, blockdir.IDOf(dir))
	require.NoError(t, err)
	defer block.Close()
	require.Equal(t, block.MinTime/windowMs, (block.MaxTime-1)/windowMs)
	set := storage.NewSeriesSetFromChunkSeriesSet(block)
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			at, v := it.At()
			s[fmt.Sprint(set.At().Labels(), " ", at)] = math.Float64bits(v)
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
}

func gzipped(t testing.TB, text string) string {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := io.WriteString(w, text)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return out.String()
}

// ascending lists values in the order in which they win a timestamp.
var ascending = []struct {
	text string
	bits uint64
}{
	{"null", value.StaleNaN},
	{`"NaN"`, value.NormalNaN},
	{`"-Infinity"`, math.Float64bits(math.Inf(-1))},
	{"-1.5", math.Float64bits(-1.5)},
	{"-0", 1 << 63},
	{"0", 0},
	{"5e-324", 1},
	{"0.30000000000000004", math.Float64bits(0.30000000000000004)},
	{"1" + strings.Repeat("0", 300), math.Float64bits(1e300)},
	{`"Infinity"`, math.Float64bits(math.Inf(1))},
}

func randomLines(t *testing.T, r *rand.Rand) (lines []string, want stored, samples uint64) {
	want = stored{}
	ranks := map[string]int{}
	for range 100 {
		metric := map[string]string{"__name__": []string{"up", "größe.total"}[r.IntN(2)], "é \"": []string{"a", "<\n,😀\x00"}[r.IntN(2)]}
		var values, times []string
		for range r.IntN(60) {
			at := windowMs + int64(r.IntN(400)-200)*1000
			rank := r.IntN(len(ascending))
			key := fmt.Sprint(labels.FromMap(metric), " ", at)
			ranks[key] = max(ranks[key], rank)
			want[key] = ascending[ranks[key]].bits
			values = append(values, ascending[rank].text)
			times = append(times, strconv.FormatInt(at, 10))
			samples++
		}
		text, err := json.Marshal(metric)
		require.NoError(t, err)
		lines = append(lines, fmt.Sprintf(`{"metric":%s,"values":[%s],"timestamps":[%s]}`, text, strings.Join(values, ","), strings.Join(times, ",")))
	}
	return lines, want, samples
}

func TestRandomLinesGiveTheSameBlocksInAnyOrder(t *testing.T) {
	for seed := range uint64(3) {
		r := rand.New(rand.NewPCG(seed, 0))
		lines, want, samples := randomLines(t, r)
		var first []string
		for _, bufferBytes := range []int{1 << 20, 2000} {
			got, ids, counts, err := convertText(t, sizes{bufferBytes: bufferBytes, blockBytes: 2000}, strings.Join(lines, "\n"))
			require.NoError(t, err)
			require.Equal(t, want, got, "seed %d", seed)
			require.Equal(t, Counts{samples, samples - uint64(len(want))}, counts)
			require.Greater(t, len(ids), 2, "large windows have several blocks")
			if first == nil {
				first = ids
			}
			require.Equal(t, first, ids)
			r.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
		}
	}
}

const (
	oneLine  = `{"metric":{"__name__":"up","é":"ü"},"values":[1,null],"timestamps":[1000,2000]}` + "\n"
	twoLines = oneLine + `{"metric":{"__name__":"up"},"values":[2],"timestamps":[172800000]}` + "\n"
)

func TestOnlyAChangedWindowGetsAnotherID(t *testing.T) {
	_, before, _, err := convertText(t, ordinary, twoLines)
	require.NoError(t, err)
	for _, change := range [][2]string{{"[2]", "[3]"}, {`"up"}`, `"down"}`}, {`[2],"timestamps":[172800000`, `[2,2],"timestamps":[172800000,172800001`}} {
		_, after, _, err := convertText(t, ordinary, strings.Replace(twoLines, change[0], change[1], 1))
		require.NoError(t, err)
		require.Equal(t, before[0], after[0])
		require.NotEqual(t, before[1], after[1])
	}
}

func savedForms(t testing.TB) map[string]string {
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(twoLines)
	require.NoError(t, err)
	return map[string]string{
		"byte order mark": "\xef\xbb\xbf" + twoLines,
		"CRLF":            strings.ReplaceAll(twoLines, "\n", "\r\n"),
		"UTF-16":          utf16,
		"no last newline": strings.TrimSpace(twoLines),
		"blank lines":     "\n" + strings.ReplaceAll(twoLines, "\n", "\n \n"),
		"spaces":          strings.NewReplacer(",", " , ", "[", " [ ", "]", " ] ").Replace(twoLines),
		"empty label":     strings.ReplaceAll(twoLines, `"up"`, `"up","a":""`),
		"gzip":            gzipped(t, twoLines),
		"two gzip files":  gzipped(t, oneLine) + gzipped(t, twoLines),
	}
}

func TestSavedFormsGiveTheSameBlocks(t *testing.T) {
	_, want, _, err := convertText(t, ordinary, twoLines)
	require.NoError(t, err)
	for name, text := range savedForms(t) {
		_, got, _, err := convertText(t, ordinary, text)
		require.NoError(t, err, name)
		require.Equal(t, want, got, name)
	}
}

// badInputs maps inputs to their errors.
func badInputs(t testing.TB) map[string]string {
	second := func(old, replacement string) string { return oneLine + strings.Replace(oneLine, old, replacement, 1) }
	packed := gzipped(t, twoLines)
	return map[string]string{
		"":                                    "it has no samples",
		"\n\n":                                "it has no samples",
		twoLines[:len(twoLines)-5]:            "line 2: it is cut off",
		packed[:len(packed)-4]:                "line 3: the gzip data is cut off",
		packed[:5]:                            "line 1: the gzip data is cut off",
		packed[:len(packed)-1] + "\x01":       "invalid checksum",
		"{\n  \"metric\": {\n":                "with one series on each line",
		"[" + oneLine:                         `begins with "[{`,
		"<html><title>502 Bad Gateway":        `begins with "<html><title>502 Bad Gateway"`,
		"__name__,__value__,__timestamp__\n":  `begins with "__name__,__value__,__timestamp__"`,
		"\x00\x00\x00\x00\x03\x45":            "want blocks, or the JSON lines",
		`{"status":"error","error":"denied"}`: `denied\"}" lacks the object metric`,
		second("ü", "\xfc"):                   "are not UTF-8",
		second(`"ü"`, "1"):                    "line 2: metric is",
		second("é", ""):                       "line 2: metric has no labels, or a label without a name",
		second("[1,null]", "[1]"):             "line 2: values and timestamps differ",
		second("1000,", ""):                   "line 2: values and timestamps differ",
		second("[1,null]", "1"):               "lacks the object metric, or the arrays",
		second("null", `"1,5"`):               "line 2: value",
		second("null", "1e999"):               "line 2: value `1e999`",
		second("2000", "2.5"):                 `line 2: timestamp "2.5"`,
		second("2000", "-1"):                  `line 2: timestamp "-1"`,
		second("2000", "1799033788000000"):    "want whole milliseconds",
	}
}

func TestBadInputsNameTheLineAndTheCause(t *testing.T) {
	for text, want := range badInputs(t) {
		_, _, _, err := convertText(t, ordinary, text)
		require.ErrorContains(t, err, want, "%q", text)
	}
	_, _, _, err := convertText(t, ordinary, strings.Replace(oneLine, "ü", strings.Repeat("x", maxMetricBytes), 1))
	require.ErrorContains(t, err, "line 1: its labels are longer")
}

// digits is an endless input.
type digits struct{}

func (digits) Read(to []byte) (int, error) { return copy(to, manyDigits), nil }

var manyDigits = strings.Repeat("1,", 4096)

func TestAnEndlessLineIsRefusedWithinTheMemoryBound(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Convert(t.Context(), io.MultiReader(strings.NewReader(oneLine+`{"values":[`), digits{}), t.TempDir(), t.Logf)
	runtime.ReadMemStats(&after)
	require.ErrorContains(t, err, "line 2: it is longer than 128 MiB; export JSON lines with max_rows_per_line")
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(2*maxLineBytes))
}

func TestALineMayBeLongerThanTheBuffers(t *testing.T) {
	const samples = 100_000
	var times []string
	for i := range samples {
		times = append(times, strconv.Itoa(i*1000))
	}
	line := fmt.Sprintf(`{"metric":{"a":"b"},"values":[%s1],"timestamps":[%s]}`, strings.Repeat("1,", samples-1), strings.Join(times, ","))
	all, _, _, err := convertText(t, ordinary, line)
	require.NoError(t, err)
	require.Len(t, all, samples)
}

func TestAnInterruptionEndsTheConversion(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := Convert(ctx, strings.NewReader(twoLines), t.TempDir(), func(string, ...any) { cancel() })
	require.ErrorIs(t, err, context.Canceled)
}

// FuzzConvert requires that the blocks of an accepted input have the series and timestamps that encoding/json finds.
func FuzzConvert(f *testing.F) {
	for _, text := range slices.Concat(slices.Collect(maps.Values(savedForms(f))), slices.Collect(maps.Keys(badInputs(f)))) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, _, _, err := convertText(t, sizes{bufferBytes: 500, blockBytes: 500}, text)
		if err != nil {
			require.Regexp(t, `^(line \d+: |it has no samples)`, err.Error())
			return
		}
		want := map[string]bool{}
		for line := range strings.Lines(text) {
			var r struct {
				Metric     map[string]string
				Timestamps []int64
			}
			line = strings.TrimSpace(line)
			if line != "" && json.Unmarshal([]byte(line), &r) != nil || strings.Count(strings.ToLower(line), `"metric"`) > 1 {
				return // compressed, another encoding, or two objects that encoding/json would merge
			}
			for _, at := range r.Timestamps {
				want[fmt.Sprint(labels.FromMap(r.Metric).WithoutEmpty(), " ", at)] = true
			}
		}
		require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
	})
}
