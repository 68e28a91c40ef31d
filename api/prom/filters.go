package prom

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// maxUnusedForm is the number of bytes of a form that are searched for filters if the method has no use for a form.
const maxUnusedForm = 16 << 10

var errFilter = errors.New("muster does not apply this filter, and the result would not be restricted: give each customer a tenant")

// RefuseFilters wraps a handler so that it refuses VictoriaMetrics' label filters, with which proxies confine their
// customers. The form of a POST is checked by readForm, which accounts for its memory.
func RefuseFilters(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		params := r.URL.RawQuery
		if r.Method == http.MethodGet && strings.HasPrefix(r.Header.Get("Content-Type"), "application/x-www-form-urlencoded") {
			form, _ := io.ReadAll(io.LimitReader(r.Body, maxUnusedForm)) // no handler reads the body of a GET
			params += "&" + string(form)
		}
		for pair := range strings.SplitSeq(params, "&") { // url.ParseQuery would skip a filter with a malformed value
			name, _, _ := strings.Cut(pair, "=")
			name, _ = url.QueryUnescape(name)
			if err := refuseFilter(name); err != nil {
				sendError(w, apiErrorOf(err))
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// refuseFilter returns an error if a parameter is a label filter.
func refuseFilter(param string) error {
	if name, _, _ := strings.Cut(param, "["); name == "extra_label" || name == "extra_filters" {
		return badParam(param, errFilter)
	}
	return nil
}
