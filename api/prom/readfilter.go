package prom

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// A filtered read returns what it would return if the tenant stored only the matching series. The filter is added to
// the requests to the stores, and not to the expression, because info() and lookups select without a selector.

var errFilteredAlerts = apiError{http.StatusForbidden, "forbidden", errors.New("alerts cannot be filtered by labels: query the metric ALERTS instead")}

const filteredRulesWarning = "rules are not listed for a request that is restricted by labels, because they can name any series"

// readFilter returns the filter of a request whose form has been read, or an error if the endpoint cannot apply it.
func (a *API) readFilter(r *http.Request, s scope, e endpoint, account *budget.Account) (tenancy.Filter, error) {
	f, err := tenancy.RequestFilter(r.Context(), r.Form, account)
	switch {
	case errors.Is(err, budget.ErrMemory):
		return nil, err
	case err != nil:
		return nil, apiError{http.StatusBadRequest, "bad_data", err}
	case len(f) == 0:
		return nil, nil
	case e.name == "alerts":
		return nil, errFilteredAlerts
	case !e.filters:
		return nil, errUnfiltered
	}
	if label := a.cfg.State().Settings().GetTenantLabel(); (s.all || s.grant != nil) && f.Tests(label) {
		err := fmt.Errorf("a request for several tenants cannot be filtered by %s: select the tenants with --also, the tenant header or the parameter tenant", label)
		return nil, apiError{http.StatusBadRequest, "bad_data", err}
	}
	return f, nil
}

// filtered returns the matchers of a request to the stores, followed by the scope's filter.
func (s scope) filtered(ms []*peerpb.Matcher) []*peerpb.Matcher {
	if len(s.filter) == 0 {
		return ms
	}
	return slices.Concat(ms, read.EncodeMatchers(s.filter))
}

// filterKey returns a different text for each filter, and "" without a filter.
func (s scope) filterKey() string { return matchersText(s.filtered(nil)) }
