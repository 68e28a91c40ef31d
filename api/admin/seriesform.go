package admin

import (
	"io"
	"math"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// The parameters of a deletion are checked more strictly than in Prometheus, because an ignored
// start, end or dry_run would delete more than the operator has asked for.

// FormType is the media type of a body with the parameters of a deletion.
const FormType = "application/x-www-form-urlencoded"

// matchParameter names the selectors of a deletion.
const matchParameter = "match[]"

// withFormInURL returns a copy of the request whose URL also has the parameters of the body. Any web
// page can submit a form, but Authorize refuses cross-origin changes regardless of their body.
func withFormInURL(r *http.Request) (*http.Request, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return r, bodyError(err)
	}
	if media, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")); len(body) > 0 && media != FormType {
		return r, bad("body", "the body has the Content-Type %q: want %s, or all parameters in the URL", shorten(media), FormType)
	}
	r = r.Clone(r.Context())
	r.URL.RawQuery += "&" + strings.TrimSpace(string(body))
	if err := checkParameters(r.Pattern, r); err != nil {
		return r, err
	}
	return r, checkNoEmptyValue(r)
}

// checkNoEmptyValue refuses an empty parameter, which may come from an unset variable in a script.
func checkNoEmptyValue(r *http.Request) error {
	for name, values := range r.URL.Query() {
		if slices.Contains(values, "") {
			return bad(name, "%s is empty: give it a value, or omit it", name)
		}
	}
	return nil
}

// parseDeletion returns the command for a request's URL, and its compiled selectors.
func parseDeletion(r *http.Request) (c *clusterpb.DeleteSeries, selectors [][]*labels.Matcher, err error) {
	c, q := &clusterpb.DeleteSeries{Tenant: r.PathValue("id")}, r.URL.Query()
	if c.Now, err = boolParameter(r, "now"); err != nil {
		return nil, nil, err
	}
	if c.StartMs, err = parseBound(q, "start", state.DeletionStart); err != nil {
		return nil, nil, err
	}
	if c.EndMs, err = parseBound(q, "end", math.MaxInt64); err != nil {
		return nil, nil, err
	}
	if selectors, err = parseSelectors(q[matchParameter]); err != nil {
		return nil, nil, err
	}
	for _, ms := range selectors {
		s := &clusterpb.SeriesSelector{}
		for _, m := range ms {
			s.Matchers = append(s.Matchers, &clusterpb.SeriesMatcher{Type: clusterpb.SeriesMatcher_Type(m.Type), Name: m.Name, Value: m.Value})
		}
		c.Selectors = append(c.Selectors, s)
	}
	return c, selectors, nil
}

// maxUnixSeconds is in the year 5138. A larger number is probably in milliseconds, and as an end it
// would delete all samples up to now.
const maxUnixSeconds = 1e11

// parseBound returns the start or end of a deletion in Unix milliseconds.
func parseBound(q url.Values, name string, absent int64) (int64, error) {
	if !q.Has(name) {
		return absent, nil
	}
	text := q.Get(name)
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && math.Abs(seconds) < maxUnixSeconds {
		return int64(math.Round(seconds * 1000)), nil
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, bad(name, "%s %q: want a time such as 2026-12-20T10:00:00Z, or Unix time in seconds", name, shorten(text))
	}
	return t.UnixMilli(), nil
}

// boundWarnings returns a warning for a start or end that is probably a date without separators.
func boundWarnings(q url.Values) []string {
	var w warnings
	for _, name := range []string{"start", "end"} {
		if text := q.Get(name); usertext.CheckUnixTime(text, time.Now()) != nil {
			w.addf("%s %s is read as Unix time in seconds: for a date, write a time such as 2026-12-20T10:00:00Z", name, shorten(text))
		}
	}
	return w.lines
}

func parseSelectors(texts []string) (all [][]*labels.Matcher, err error) {
	if len(texts) == 0 || len(texts) > state.MaxSelectors {
		return nil, bad(matchParameter, "a deletion needs 1 to %d selectors, but has %d", state.MaxSelectors, len(texts))
	}
	if err := querylimit.AddExpressions(new(budget.Patterns), texts...); err != nil {
		return nil, bad(matchParameter, "the selectors are too expensive: %s", strings.TrimPrefix(err.Error(), budget.ErrMemory.Error()+": "))
	}
	for _, text := range texts {
		ms, err := parser.NewParser(parser.Options{}).ParseMetricSelector(text)
		switch {
		case err != nil:
			return nil, bad(matchParameter, "invalid selector %#q: %v", shorten(text), err)
		case slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !utf8.ValidString(m.Name) || !utf8.ValidString(m.Value) }):
			return nil, bad(matchParameter, "invalid selector %#q: label names and values must be UTF-8", shorten(text))
		case !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches("") }):
			return nil, bad(matchParameter, `the selector %#q matches the empty label set: add a matcher that requires a label, or select all series with {__name__=~".+"}`, shorten(text))
		}
		all = append(all, ms)
	}
	return all, nil
}
