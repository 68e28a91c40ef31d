package aged

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheLoadHasItsDocumentedSize(t *testing.T) {
	d := Dataset{End: blockRange, denseFrom: blockRange}
	require.Len(t, d.source(), 4*524)
	require.EqualValues(t, 66*480+(4*524-66), d.Samples())
	require.Len(t, graphs(minute), 14)
}

func TestFirstLoadsHaveNewStepsAndRefreshesMoveToThePresent(t *testing.T) {
	const present = 1_800_000_123
	for _, p := range Parts()[:5] {
		ends := map[int]int{} // by step
		for _, b := range p.Bursts {
			u, err := url.Parse(b.Paths(present * second)[0])
			require.NoError(t, err)
			step, _ := strconv.Atoi(u.Query().Get("step"))
			end, _ := strconv.Atoi(u.Query().Get("end"))
			require.Equal(t, strings.HasSuffix(b.Row.Name, "first load"), ends[step] == 0, b.Row.Name)
			require.Greater(t, end, ends[step])
			require.Zero(t, end%step)
			ends[step] = end
		}
		for step, end := range ends {
			require.Equal(t, present/step*step, end, p.Name)
		}
	}
}

func TestCompareAllowsOnlyRoundingErrors(t *testing.T) {
	const want = `{"data":{"result":[{"metric":{"a":"b"},"values":[[1,"0"],[2,"3"]]}]}}`
	compare := func(old, changed string) error {
		return Compare([]byte(strings.Replace(want, old, changed, 1)), []byte(want), Rounding)
	}
	require.NoError(t, compare(`"3"`, `"3.000000000000001"`))
	for _, change := range [][2]string{
		{`"3"`, `"3.000001"`},
		{`"3"`, `"NaN"`},
		{`"3"`, `"+Inf"`},
		{`"b"`, `"c"`},
		{`[1,`, `[0,`},
		{`[1,"0"],`, ``},
		{`[1,"0"],`, `[1,"0"],[1,"0"],`},
		{`"data"`, `"warnings":["partial"],"data"`},
	} {
		require.Error(t, compare(change[0], change[1]), change)
	}
	require.Error(t, Compare([]byte(`{"data":["a"]}`), []byte(`{"data":["a","b"]}`), Rounding))
}

func TestCompareWithoutToleranceFindsEveryBit(t *testing.T) {
	const want = `{"data":{"result":[{"metric":{},"values":[[1,"0"],[2,"3"]]}]}}`
	require.NoError(t, Compare([]byte(strings.ReplaceAll(want, ":", ": ")), []byte(want), 0))
	for old, changed := range map[string]string{`"3"`: `"3.0000000000000004"`, `"0"`: `"-0"`} {
		require.Error(t, Compare([]byte(strings.Replace(want, old, changed, 1)), []byte(want), 0), changed)
	}
}

func TestTheSLOLoadsHaveTheirDocumentedSizes(t *testing.T) {
	require.Len(t, Month(time.Now()).source(), 200+2*20)
	many := ManySLOs(time.Now())
	require.Len(t, many.source(), 20_000)
	require.EqualValues(t, 29*48, many.source()[:1].skip(many.End))
}

func TestOnlyMustersMedianMustMeetTheLimit(t *testing.T) {
	for median, passes := range map[float64]bool{20: true, 21: false, -1: false} {
		r := Report{Systems: []string{"muster", "Prometheus", "other"}, HasReference: true}
		for _, cost := range []float64{500, -5, median} {
			r.AddBurst(Row{Name: "limited", Limit: 2}, []float64{cost, 10, 1000})
			r.AddBurst(Row{Name: "unlimited"}, []float64{1000, 10, 1000})
		}
		require.Equal(t, passes, r.Print(io.Discard) == nil, median)
	}
}

func TestCountBackFindsALostSample(t *testing.T) {
	s := Dataset{}.NewSender(func(context.Context, []byte) error { return nil })
	s.source = s.source[:1]
	require.NoError(t, s.sendUntil(t.Context(), minute, scrapeGap))
	for counted, passes := range map[int64]bool{3: false, 4: true, 5: false} {
		_, err := s.CountBack(func(string, time.Time) (int64, error) { return counted, nil })
		require.Equal(t, passes, err == nil, counted)
	}
}

func TestOnlyOldDaysMustBeMerged(t *testing.T) {
	dir := t.TempDir()
	for _, start := range []int64{0, day, day + blockRange} {
		require.NoError(t, os.Mkdir(filepath.Join(dir, fmt.Sprintf("%s.%d.%d", bucketID, start, start+blockRange)), 0o700))
	}
	require.NoError(t, CheckMerged(dir, time.UnixMilli(3*day)))
	require.Error(t, CheckMerged(dir, time.UnixMilli(3*day+blockRange)))
}
