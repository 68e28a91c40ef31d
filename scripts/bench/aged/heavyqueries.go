package aged

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// HeavyQuery is a case of make bench ONLY=heavy. Its Row has the limit on the CPU time of three nodes.
type HeavyQuery struct {
	Row
	Expr string
	// Series is the number of series in the result. For topk, it is the number at each step.
	Series int

	length, step int64 // zero for an instant query
}

// ThreeHours returns the queries of 20,000 rates over three hours. The first is their sum.
func ThreeHours() []HeavyQuery {
	return []HeavyQuery{
		overHours(Row{"rate-3h", 0.4, "0.2"}, 20, "sum by (job) ("+bucketRates+")"),
		overHours(Row{"quantile-3h", 0.4, "0.2"}, 1, "histogram_quantile(0.9, sum by (le) ("+bucketRates+"))"),
		overHours(Row{"topk-3h", 0.4, "0.2"}, 5, "topk(5, "+bucketRates+")"),
	}
}

const bucketRates = "rate(request_seconds_bucket[5m])"

// HeavyQueries returns all cases.
func HeavyQueries() []HeavyQuery {
	const (
		half     = "half of VictoriaMetrics'"
		division = `rate(request_seconds_bucket{le="1"}[5m]) / ignoring (le) rate(request_seconds_bucket{le="+Inf"}[5m])`
	)
	return append(ThreeHours(),
		overDays(Row{"sum-15d", 0.55, "0.3"}, 6, "sum by (mode) (rate(cpu_seconds_total[21m]))"),
		HeavyQuery{Row: Row{"rate-100k", 0.65, "0.35"}, Series: 20, Expr: "sum by (job) (rate(calls_total[5m]))"},
		HeavyQuery{Row: Row{"topk-100k", 0.65, "0.35"}, Series: 10, Expr: "topk(10, rate(calls_total[5m]))"},
		CountAll(),
		overHours(Row{"many-3h", 0.75, half}, 3, "topk(3, sum by (pod, handler) ("+bucketRates+"))"),
		overHours(Row{"max-3h", 0.75, half}, 20, "max by (job) (max_over_time(request_seconds_bucket[5m]))"),
		overDays(Row{"each-15d", 0.75, half}, 50, `rate(cpu_seconds_total{mode="mode1"}[21m])`),
		HeavyQuery{Row: Row{"rate-2k", 1.1, "1"}, Series: 50, Expr: `sum by (instance) (rate(calls_total{job="job1",method=~"m[0-3]."}[5m]))`},
		HeavyQuery{Row: Row{"small", 1.1, "1"}, Series: 1, Expr: `sum(rate(calls_total{instance="10.0.0.7:8080"}[5m]))`},
		overHours(Row{"join-3h", 1.15, "below VictoriaMetrics'"}, 20, "sum by (job) ("+division+" > 0)"),
	)
}

// CountAll returns the query that counts the active series.
func CountAll() HeavyQuery {
	return HeavyQuery{Row: Row{"count-all", 0.65, "0.35"}, Series: 1, Expr: `count({__name__=~".+"})`}
}

func overHours(row Row, series int, expr string) HeavyQuery {
	return HeavyQuery{Row: row, Expr: expr, Series: series, length: BucketsRange.Milliseconds() - 5*minute, step: 30 * second}
}

func overDays(row Row, series int, expr string) HeavyQuery {
	return HeavyQuery{Row: row, Expr: expr, Series: series, length: 15*day - 80*minute, step: 20 * minute}
}

// Path returns the request for samples that end at the given time. It turns VictoriaMetrics' result cache off.
func (q HeavyQuery) Path(end time.Time) string {
	params := "?nocache=1&query=" + url.QueryEscape(q.Expr)
	last := end.UnixMilli()
	if q.step == 0 {
		return fmt.Sprintf("/api/v1/query%s&time=%d", params, last/second)
	}
	if q.length > day {
		last = CPUDays(end).End - q.step
	}
	return fmt.Sprintf("/api/v1/query_range%s&start=%d&end=%d&step=%d", params, (last-q.length)/second, last/second, q.step/second)
}

func (q HeavyQuery) isTopK() bool { return strings.HasPrefix(q.Expr, "topk") }

// CheckSize returns an error if a response has the wrong number of series or points. Gaps may remove a few points.
func (q HeavyQuery) CheckSize(body []byte) error {
	all, err := fleet.Results(body)
	if err != nil {
		return err
	}
	points, want := 0, q.Series*int(1+q.length/max(1, q.step))
	for _, s := range all {
		points += len(s.Values)
	}
	if points > want || points < want-want/100 || len(all) != q.Series && !q.isTopK() {
		return fmt.Errorf("%d series with %d points, want %d with %d", len(all), points, q.Series, want)
	}
	return nil
}

// Compare is like the function Compare, but lets topk choose among equal values. With a tolerance, it also ignores
// the order of the series, which in Prometheus depends on their creation.
func (q HeavyQuery) Compare(got, want []byte, tolerance float64) error {
	if tolerance == 0 && !q.isTopK() {
		return Compare(got, want, 0)
	}
	var sides [2][]fleet.Result
	for i, body := range [][]byte{got, want} {
		all, err := fleet.Results(body)
		if err != nil {
			return err
		}
		if q.isTopK() {
			all = anonymizeLowest(all)
		}
		slices.SortFunc(all, func(a, b fleet.Result) int { return labels.Compare(labels.FromMap(a.Metric), labels.FromMap(b.Metric)) })
		sides[i] = all
	}
	return CompareSeries(sides[0], sides[1], tolerance)
}

// anonymizeLowest moves the points with each step's lowest value to numbered series. Only those points can tie with
// a series that topk has left out.
func anonymizeLowest(all []fleet.Result) []fleet.Result {
	lowest := map[int64]float64{}
	for _, s := range all {
		for at, v := range s.Values {
			if least, found := lowest[at]; !found || v < least {
				lowest[at] = v
			}
		}
	}
	var numbered []fleet.Result
	moved := map[int64]int{}
	for _, s := range all {
		maps.DeleteFunc(s.Values, func(at int64, v float64) bool {
			if v != lowest[at] {
				return false
			}
			if moved[at] == len(numbered) {
				numbered = append(numbered, fleet.Result{Metric: map[string]string{"lowest": strconv.Itoa(moved[at])}, Values: map[int64]float64{}})
			}
			numbered[moved[at]].Values[at] = v
			moved[at]++
			return true
		})
	}
	return slices.DeleteFunc(append(all, numbered...), func(s fleet.Result) bool { return len(s.Values) == 0 })
}
