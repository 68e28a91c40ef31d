package usage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/census"
)

// StatusPath is the URL path of the Prometheus-compatible TSDB status endpoint.
const StatusPath = "/api/v1/status/tsdb"

// Status is the data of Prometheus' status/tsdb endpoint, plus muster's additional fields.
type Status struct {
	HeadStats struct {
		NumSeries     int64 `json:"numSeries"`
		NumLabelPairs int64 `json:"numLabelPairs"`
		ChunkCount    int64 `json:"chunkCount"`
		MinTime       int64 `json:"minTime"`
		MaxTime       int64 `json:"maxTime"`
	} `json:"headStats"`
	SeriesCountByMetricName     []NamedCount `json:"seriesCountByMetricName"`
	LabelValueCountByLabelName  []NamedCount `json:"labelValueCountByLabelName"`
	MemoryInBytesByLabelName    []NamedCount `json:"memoryInBytesByLabelName"`
	SeriesCountByLabelValuePair []NamedCount `json:"seriesCountByLabelValuePair"`
	// The NewSeries fields cover the series created after NewSeriesSince, which is at most an hour
	// ago.
	NewSeriesCountByMetricName     []NamedCount `json:"newSeriesCountByMetricName"`
	NewSeriesCountByLabelValuePair []NamedCount `json:"newSeriesCountByLabelValuePair"`
	NewSeriesSince                 string       `json:"newSeriesSince"`
	// SeriesCountByTenant is set only in a report across all tenants.
	SeriesCountByTenant []NamedCount `json:"seriesCountByTenant,omitempty"`
}

// maxMerges is the maximum number of cardinality reports that are merged concurrently for tenants,
// and separately for operators. Each member sends up to 20 KB per label with many values.
const maxMerges = 2

// prometheusLimit is the largest value of the limit parameter that Prometheus accepts.
const prometheusLimit = 10_000

func newMergeGate() *querylimit.Gate { return querylimit.NewGate(func() int { return maxMerges }) }

// NamedCount is a name with a count, such as a metric name and its number of series.
type NamedCount struct {
	Name  string `json:"name"`
	Value int64  `json:"value"`
}

// statusResponse is a response body in the format of the Prometheus API.
type statusResponse struct {
	Status    string   `json:"status"`
	Data      *Status  `json:"data,omitempty"`
	ErrorType string   `json:"errorType,omitempty"`
	Error     string   `json:"error,omitempty"`
	Warnings  []string `json:"warnings,omitempty"`
}

// ServeOperator serves the TSDB status of the tenant named in the `tenant` parameter, or of all
// tenants if the parameter is absent.
func (r *Reporter) ServeOperator(w http.ResponseWriter, req *http.Request) {
	named := req.URL.Query()["tenant"]
	switch {
	case len(named) == 0:
		r.serveStatus(w, req, "", false)
	case len(named) > 1 || named[0] == "":
		refuse(w, http.StatusBadRequest, "bad_data", errors.New("tenant: want one tenant, or leave it out for all"))
	case r.cfg.State().Tenant(named[0]) == nil:
		refuse(w, http.StatusNotFound, "not_found", errors.New("there is no such tenant"))
	default:
		r.serveStatus(w, req, named[0], false)
	}
}

// ServeTenant serves the TSDB status of the requesting tenant.
func (r *Reporter) ServeTenant(w http.ResponseWriter, req *http.Request, tenant string) {
	r.serveStatus(w, req, tenant, true)
}

// serveStatus serves the TSDB status of one tenant, or of all tenants if tenant is empty. The own
// argument is true if the request comes from the tenant itself.
func (r *Reporter) serveStatus(w http.ResponseWriter, req *http.Request, tenant string, own bool) {
	limit, err := numberIn(req.URL.Query().Get("limit"), "limit", 10, 1, prometheusLimit)
	if err != nil {
		refuse(w, http.StatusBadRequest, "bad_data", err)
		return
	}
	gate := r.operators
	if own {
		gate = r.tenants
	}
	done, err := gate.Start(req.Context(), tenant)
	if err != nil {
		refuse(w, http.StatusServiceUnavailable, "unavailable", err)
		return
	}
	defer done()
	status, missing, err := r.status(req.Context(), tenant, min(limit, maxLimit), own)
	if cause := context.Cause(req.Context()); cause != nil {
		err = cause
	}
	if err != nil {
		refuse(w, http.StatusServiceUnavailable, "unavailable", err)
		return
	}
	a := statusResponse{Status: "success", Data: status, Warnings: tenancy.ParameterWarnings(req.URL.Query(), tenant)}
	a.Warnings = append(a.Warnings, tenancy.OneTenantWarnings(req.Context(), r.cfg.State())...)
	if limit > maxLimit {
		a.Warnings = append(a.Warnings, fmt.Sprintf("each list has at most %d entries", maxLimit))
	}
	for _, node := range missing {
		a.Warnings = append(a.Warnings, node+" did not answer")
	}
	writeResponse(w, http.StatusOK, a)
}

func refuse(w http.ResponseWriter, code int, kind string, err error) {
	writeResponse(w, code, statusResponse{Status: "error", ErrorType: kind, Error: err.Error()})
}

func writeResponse(w http.ResponseWriter, code int, a statusResponse) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(a) // the client may have disconnected
}

// holdersOf returns a function that reports whether a member holds any of a tenant's slots. It accepts
// every member if the tenant has no slots, or if the ID is empty.
func (r *Reporter) holdersOf(id string) func(node string) bool {
	st := r.cfg.State()
	var held map[ring.Store]int
	if table := st.TableOf(st.Tenant(id), st.Tenant(id).GetRoute()); table != nil {
		held = table.Held()
	}
	return func(node string) bool { return len(held) == 0 || held[storeOf(st, node)] > 0 }
}

func (r *Reporter) status(ctx context.Context, tenant string, limit int, own bool) (*Status, []string, error) {
	most := 400
	if limit > most/4 {
		most = 4 * maxLimit
	}
	question := r.cardinality
	if own {
		question = r.ownCardinality
	}
	answers, missing := question.DoSomeTogether(ctx, func(answering []string) cardinalityQuery {
		return cardinalityQuery{moment: r.moment(answering), Tenant: tenant, Own: own, Most: most, Deletions: lastDeletion(r.cfg.State(), tenant)}
	}, r.holdersOf(tenant))
	if len(answers) == 0 {
		return nil, missing, errors.New("no member responded")
	}
	sum := newCardinalitySum()
	for _, a := range answers {
		if a.Body != nil && a.Body.Series > 0 {
			sum.add(a.Body)
		}
	}
	total := sum.result(limit)
	out := &Status{
		SeriesCountByMetricName:        named(total.Metrics),
		SeriesCountByLabelValuePair:    named(total.Pairs),
		NewSeriesCountByMetricName:     named(total.NewMetrics),
		NewSeriesCountByLabelValuePair: named(total.NewPairs),
		LabelValueCountByLabelName:     labelCounts(sum.labelsBy(valuesOf), valuesOf, limit),
		MemoryInBytesByLabelName:       labelCounts(sum.labelsBy(bytesOf), bytesOf, limit),
	}
	if tenant == "" {
		out.SeriesCountByTenant = named(total.Tenants)
	}
	out.HeadStats.NumSeries, out.HeadStats.ChunkCount = total.Series, total.Chunks
	out.HeadStats.NumLabelPairs = total.LabelPairs.Count()
	out.HeadStats.MinTime, out.HeadStats.MaxTime = total.MinTime, total.MaxTime
	since := total.NewSince
	if since == math.MinInt64 { // there are no series, so default to an hour ago
		since = r.cfg.Now().Add(-time.Hour).UnixMilli()
	}
	out.NewSeriesSince = time.UnixMilli(since).UTC().Format(time.RFC3339)
	return out, missing, nil
}

func named(list []census.Count) []NamedCount {
	out := make([]NamedCount, 0, len(list))
	for _, c := range list {
		out = append(out, NamedCount(c))
	}
	return out
}

func labelCounts(labels []*census.LabelUse, number func(*census.LabelUse) int64, limit int) []NamedCount {
	out := []NamedCount{}
	for _, l := range labels[:min(limit, len(labels))] {
		out = append(out, NamedCount{l.Name, number(l)})
	}
	return out
}
