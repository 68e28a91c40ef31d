package prom

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/querylimit"
)

// maxPoints is Prometheus' limit on the number of steps in a range query: slightly more than a week
// at one-minute resolution.
const maxPoints = 11000

var (
	// minTime and maxTime are the extreme times that Go's conversions can handle. They are the
	// defaults for requests without start or end.
	minTime = time.UnixMilli(math.MinInt64 / 1000)
	maxTime = time.UnixMilli(math.MaxInt64 / 1000)
)

// Prometheus' minimum and maximum times as text. Go can format these years but cannot parse them.
const (
	minTimeText = "-292273086-05-16T16:47:06Z"
	maxTimeText = "292277025-08-18T07:12:54.999999999Z"
)

// parseTime parses a timestamp in any format that Prometheus accepts. Out-of-range times are
// clamped to minTime and maxTime.
func parseTime(s string) (time.Time, error) {
	t, err := strconv.ParseFloat(s, 64)
	switch {
	case s == minTimeText || err == nil && (math.IsNaN(t) || t <= float64(minTime.Unix())):
		return minTime, nil
	case s == maxTimeText || err == nil && t >= float64(maxTime.Unix()):
		return maxTime, nil
	case err == nil:
		seconds, fraction := math.Modf(t)
		return time.UnixMilli(int64(seconds)*1000 + int64(math.Round(fraction*1000))).UTC(), nil
	}
	if t, err := time.Parse(time.RFC3339Nano, s); err == nil {
		return t, nil
	}
	return time.Time{}, fmt.Errorf("cannot parse %q to a valid timestamp", s)
}

func timeParam(r *http.Request, name string, fallback time.Time) (time.Time, error) {
	v := r.FormValue(name)
	if v == "" {
		return fallback, nil
	}
	t, err := parseTime(v)
	if err != nil {
		return time.Time{}, badParam(name, err)
	}
	return t, nil
}

// parseAnyRange parses the start and end parameters, which default to minTime and maxTime.
func parseAnyRange(r *http.Request) (start, end time.Time, err error) {
	if start, err = timeParam(r, "start", minTime); err == nil {
		end, err = timeParam(r, "end", maxTime)
	}
	return start, end, err
}

// parseRange is like parseAnyRange, but rejects an end that is before the start.
func parseRange(r *http.Request) (start, end time.Time, err error) {
	if start, end, err = parseAnyRange(r); err == nil && end.Before(start) {
		err = badParam("end", errors.New("end timestamp must not be before start time"))
	}
	return start, end, err
}

func parseDuration(s string) (time.Duration, error) {
	if d, err := strconv.ParseFloat(s, 64); err == nil {
		ns := d * float64(time.Second)
		if math.IsNaN(ns) || ns >= math.MaxInt64 || ns < math.MinInt64 {
			return 0, fmt.Errorf("cannot parse %q to a valid duration", s)
		}
		return time.Duration(ns), nil
	}
	d, err := model.ParseDuration(s)
	if err != nil {
		return 0, fmt.Errorf("cannot parse %q to a valid duration", s)
	}
	return time.Duration(d), nil
}

// limitParam parses the limit parameter; 0 means no limit.
func limitParam(r *http.Request) (int, error) {
	v := r.FormValue("limit")
	if v == "" {
		return 0, nil
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		return 0, badParam("limit", err)
	}
	if n < 0 {
		return 0, badParam("limit", errors.New("limit must be non-negative"))
	}
	return min(n, math.MaxInt32), nil
}

// selectors parses each match[] parameter into a list of matchers.
func (a *API) selectors(q *query, r *http.Request) ([][]*labels.Matcher, error) {
	if err := querylimit.AddExpressions(&q.patterns, r.Form["match[]"]...); err != nil {
		return nil, badParam("match[]", err)
	}
	sets, err := a.parser.ParseMetricSelectors(r.Form["match[]"])
	if err != nil {
		return nil, badParam("match[]", err)
	}
	return sets, nil
}
