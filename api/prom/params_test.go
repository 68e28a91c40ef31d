package prom

import (
	"bytes"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestParametersThatPrometheusAcceptsAreAccepted(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		h := shown(t).members[0].api.Tenant("a")
		for _, all := range []string{
			"start=-9223309901257974&end=9223309901257974",
			"start=-292273086-05-16T16:47:06Z&end=292277025-08-18T07:12:54.999999999Z",
			"start=-1e300&end=1e300", "start=-Inf&end=Inf", "start=NaN", "start=0000-01-01T00:00:00Z&end=9999-12-31T23:59:59Z",
			"timeout=0", "timeout=never", "limit=9223372036854775807",
		} {
			require.JSONEq(t, `["m","other"]`, ask(t, h, "label/__name__/values", all).requireComplete(t), all)
			require.JSONEq(t, `["__name__","i"]`, ask(t, h, "labels", "match[]=m&"+all).requireComplete(t), all)
			require.Contains(t, ask(t, h, "series", "match[]=other&"+all).requireComplete(t), "with.dot", all)
			ask(t, h, "query_exemplars", "query=m&"+all).requireComplete(t)
		}
		for _, c := range [][2]string{
			{"query", "query=m&time=9223309901257974"},
			{"query", "query=m&time=-292273086-05-16T16:47:06Z"},
			{"query", "query=m&time=1e300"},
			{"query", "query=m&lookback_delta=-1&stats=perhaps"},
			{"query_range", "query=m&start=-9223309901257974&end=9223309901257974&step=1y"},
			{"series", "match[]=m&start=2&end=1"},
			{"labels", "start=2&end=1"},
			{"label/i/values", "start=2&end=1"},
			{"metadata", "limit=-5&limit_per_metric=-5"},
		} {
			got := ask(t, h, c[0], c[1])
			require.Equal(t, http.StatusOK, got.code, "%v: %s", c, got.Error)
		}

		body := &bytes.Buffer{}
		form := multipart.NewWriter(body)
		require.NoError(t, form.WriteField("query", "42"))
		require.NoError(t, form.Close())
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/api/v1/query", body)
		r.Header.Set("Content-Type", form.FormDataContentType())
		require.Contains(t, record(t, h, r).requireComplete(t), `"42"`)
	})
}
