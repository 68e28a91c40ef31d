package prom

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// maxRecentValues limits the result of RecentLabelValues.
const maxRecentValues = 2000

// RecentLabelValues returns the first values of a label in a tenant's recent series. Like /api/v1/label/NAME/values,
// it may include older series of the head. An incomplete result comes with an error.
func (a *API) RecentLabelValues(ctx context.Context, tenant, label string, since time.Duration) ([]string, error) {
	now := a.cfg.Now()
	form := url.Values{
		"start": {now.Add(-since).Format(time.RFC3339Nano)}, "end": {now.Format(time.RFC3339Nano)}, "limit": {strconv.Itoa(maxRecentValues)},
	}
	s := scope{tenant: tenant, operator: true, membersOnly: true}
	out, v, err := a.run(ctx, s, endpoint{handler: labelValues(label)}, &http.Request{URL: &url.URL{}, Form: form}, nil)
	if err != nil {
		return nil, err
	}
	defer out.close()
	values, _ := out.data.([]string)
	if len(v.missing) > 0 {
		return values, v.incompleteError()
	}
	return values, nil
}
