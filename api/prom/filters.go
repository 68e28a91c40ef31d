package prom

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/tenancy"
)

// maxUnusedForm is the number of bytes of a form that are searched for filters if the method has no use for a form.
const maxUnusedForm = 16 << 10

var (
	errUnfiltered   = apiError{http.StatusForbidden, "forbidden", errors.New("this route cannot apply label filters, such as extra_label and extra_filters[]")}
	errFilterInBody = apiError{http.StatusBadRequest, "bad_data", errors.New("the body of a GET is not read: put extra_label and extra_filters[] in the URL")}
	errUnsupported  = errors.New("muster does not apply this parameter here, so the result would not be the requested one: remove it")
)

// unsupported lists the parameters with which VictoriaMetrics and Thanos select or change data. Those that only choose
// how they compute a result, such as nocache, dedup and max_source_resolution, are accepted.
var unsupported = []string{"round_digits", "max_lookback", "latency_offset", "storeMatch", "replicaLabels"}

// unsupportedOn lists further such parameters by path.
var unsupportedOn = map[string][]string{
	"/api/v1/query":           {"match"},
	"/api/v1/query_range":     {"match"},
	"/api/v1/query_exemplars": {"match"},
	"/api/v1/read":            {"match"},
	"/api/v1/metadata":        {"match"},
	"/api/v1/alerts":          {"match"},
	"/api/v1/status/tsdb":     {"match", "date", "focusLabel", "topN"},
	federatePath:              {"start", "end"},
}

// RefuseFilters wraps a handler so that it refuses the parameters that it would otherwise ignore, such as
// VictoriaMetrics' label filters, with which proxies confine their customers.
func RefuseFilters(next http.Handler) http.Handler {
	return checkParameters(next, errUnfiltered)
}

// AllowFilters is like RefuseFilters, for a handler that applies the label filters in the URL.
func AllowFilters(next http.Handler) http.Handler { return checkParameters(next, nil) }

// checkParameters responds with onFilter, unless it is nil, if the URL has a label filter. The form of a POST is
// checked by readForm, which accounts for its memory.
func checkParameters(next http.Handler, onFilter error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := refuseParameters(r.URL.Path, r.URL.RawQuery, onFilter)
		if err == nil && r.Method == http.MethodGet && strings.HasPrefix(r.Header.Get("Content-Type"), "application/x-www-form-urlencoded") {
			form, _ := io.ReadAll(io.LimitReader(r.Body, maxUnusedForm)) // no handler reads the body of a GET
			err = refuseParameters(r.URL.Path, string(form), errFilterInBody)
		}
		if err != nil {
			sendError(w, apiErrorOf(err))
			return
		}
		next.ServeHTTP(w, r)
	})
}

func refuseParameters(path, encoded string, onFilter error) error {
	for pair := range strings.SplitSeq(encoded, "&") { // url.ParseQuery would skip a filter with a malformed value
		name, value, _ := strings.Cut(pair, "=")
		name, _ = url.QueryUnescape(name)
		if onFilter != nil && tenancy.IsFilterParameter(name) {
			return onFilter
		}
		if err := refuseUnapplied(path, name, value); err != nil {
			return err
		}
	}
	return nil
}

// refuseUnapplied returns an error if a parameter would select or change data, but is not applied.
func refuseUnapplied(path, param, value string) error {
	name, _, _ := strings.Cut(param, "[")
	switch {
	case strings.HasPrefix(strings.ToLower(name), "extra") && !tenancy.IsFilterParameter(param):
		return badParam(param, errors.New("write extra_label or extra_filters[]"))
	case value == "":
		return nil
	case slices.Contains(unsupported, name) || slices.Contains(unsupportedOn[path], name):
		return badParam(param, errUnsupported)
	case param == "match" && takesSelectors(path):
		return badParam(param, errors.New("write match[]"))
	}
	return nil
}

func takesSelectors(path string) bool {
	return path == federatePath || path == "/api/v1/series" || path == "/api/v1/rules" || strings.HasPrefix(path, "/api/v1/label")
}
