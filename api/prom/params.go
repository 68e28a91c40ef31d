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
)

// maxPoints is Prometheus' limit for the steps of a range query: a week in minutes, and some
// more.
const maxPoints = 11000

var (
	// The ends of time, as far as Go's conversions go: a request without start
	// or end means these.
	minTime = time.UnixMilli(math.MinInt64 / 1000)
	maxTime = time.UnixMilli(math.MaxInt64 / 1000)
)

// Prometheus' first and last time as text. Go writes such years, but does not parse them.
const (
	minTimeText = "-292273086-05-16T16:47:06Z"
	maxTimeText = "292277025-08-18T07:12:54.999999999Z"
)

// parseTime accepts what Prometheus accepts. Times beyond minTime and maxTime become those.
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

func timeParam(r *http.Request, name string, otherwise time.Time) (time.Time, error) {
	v := r.FormValue(name)
	if v == "" {
		return otherwise, nil
	}
	t, err := parseTime(v)
	if err != nil {
		return time.Time{}, badParam(name, err)
	}
	return t, nil
}

// anySpan reads the parameters start and end. By default they include all time.
func anySpan(r *http.Request) (start, end time.Time, err error) {
	if start, err = timeParam(r, "start", minTime); err == nil {
		end, err = timeParam(r, "end", maxTime)
	}
	return start, end, err
}

// span is anySpan for routes that refuse an end before the start.
func span(r *http.Request) (start, end time.Time, err error) {
	if start, end, err = anySpan(r); err == nil && end.Before(start) {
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

// limitParam reads the parameter limit; 0 means no limit.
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

// selectors parses the parameters match[], each into a list of matchers.
func (a *API) selectors(q *query, r *http.Request) ([][]*labels.Matcher, error) {
	if err := q.patterns.AddExpressions(r.Form["match[]"]...); err != nil {
		return nil, badParam("match[]", err)
	}
	sets, err := a.parser.ParseMetricSelectors(r.Form["match[]"])
	if err != nil {
		return nil, badParam("match[]", err)
	}
	return sets, nil
}
