package prom

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// CheckComplete returns an error unless the members that currently respond have, for all tenants,
// every acknowledged sample written since the given time that is within the local retention.
func (a *API) CheckComplete(ctx context.Context, since time.Time) error {
	form := url.Values{
		"match[]": {`{__name__="muster:no_such_series"}`}, // select no series: the query only serves to find out which members respond
		"start":   {strconv.FormatInt(since.Unix(), 10)},
		"end":     {strconv.FormatInt(a.cfg.Now().Unix(), 10)},
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/series?"+form.Encode(), nil)
	if err != nil {
		return err
	}
	if err := r.ParseForm(); err != nil {
		return err
	}
	ctx, cancel, err := a.withDeadline(r, false)
	if err != nil {
		return err
	}
	defer cancel()
	out, v, err := a.run(ctx, scope{all: true, membersOnly: true}, endpoint{handler: (*API).series}, r, nil)
	if err != nil {
		return err
	}
	out.close()
	if len(v.missing) > 0 {
		return v.incompleteError()
	}
	return nil
}
